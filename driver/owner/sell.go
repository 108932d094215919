// Package owner knows what a machine's owner keeps for themselves: cores, memory, GPUs, hours of
// the day, and the whole machine during a pause.
package owner

import (
	"fmt"
	"strings"

	"github.com/joulecloud/joule/driver/cgroup"
)

// Sell is the part of a machine that tasks may use.
type Sell struct {
	Cores     int      // as nproc counts them; 0: all
	MemoryMiB int64    // 0: all but a share for the machine itself
	GPUs      []string // UUIDs; nil: all; empty: none
	When      Hours

	SMTP         bool  // tasks may send mail from this machine's address
	Bandwidth    int64 // bytes a second in each direction; 0: no limit
	TrafficBytes int64 // in a calendar month, both directions together; 0: no limit
}

// Reserved is the rest of the machine, as Nomad's client { reserved { … } } takes it.
type Reserved struct {
	// Cores only keeps Nomad 1.6 from giving these to tasks that ask for cores of their own. It
	// places all others by MHz, so both are needed.
	Cores     string // "": none
	MHz       int
	MemoryMiB int64
}

// HCL returns the block, indented to stand in a client block.
func (r Reserved) HCL() string {
	var cpu string
	if r.Cores != "" {
		cpu = fmt.Sprintf("    cores  = %q\n    cpu    = %d\n", r.Cores, r.MHz)
	}
	return fmt.Sprintf("  reserved {\n%s    memory = %d\n  }", cpu, r.MemoryMiB)
}

// Reserved returns what Nomad must leave free on this machine.
func (s *Sell) Reserved() (Reserved, error) {
	m, err := ReadMachine("")
	if err != nil {
		return Reserved{}, err
	}
	return s.ReservedOn(m)
}

// ReservedOn returns what Nomad must leave free on m. It fails if m has less than is sold.
func (s *Sell) ReservedOn(m *Machine) (Reserved, error) {
	if s.Cores > len(m.Cores) {
		return Reserved{}, fmt.Errorf("sell.cores: must be at most this machine's %d (got %d)", len(m.Cores), s.Cores)
	}
	if s.MemoryMiB > m.MemoryMiB {
		return Reserved{}, fmt.Errorf("sell.memory: must be at most this machine's %d MiB (got %d MiB)", m.MemoryMiB, s.MemoryMiB)
	}
	kept := s.keptCores(m)
	r := Reserved{Cores: cgroup.FormatCores(m.Cores[:kept]), MHz: m.MHz * kept / len(m.Cores), MemoryMiB: m.MemoryMiB - s.MemoryMiB}
	if s.MemoryMiB == 0 {
		r.MemoryMiB = min(max(m.MemoryMiB/8, 512), 8<<10, m.MemoryMiB/2)
	}
	return r, nil
}

func (s *Sell) keptCores(m *Machine) int {
	if s.Cores == 0 {
		return 0
	}
	return max(len(m.Cores)-s.Cores, 0)
}

// CoresOn returns the cores of m that tasks may run on; nil means all.
func (s *Sell) CoresOn(m *Machine) []int {
	if kept := s.keptCores(m); kept > 0 {
		return m.Cores[kept:]
	}
	return nil
}

// Kept says what the owner keeps of m, besides GPUs, given that memoryMiB are left free.
func (s *Sell) Kept(m *Machine, memoryMiB int64) string {
	parts := []string{fmt.Sprintf("%d of %d cores", s.keptCores(m), len(m.Cores)), fmt.Sprintf("%d of %d MiB of memory", memoryMiB, m.MemoryMiB)}
	if s.When != (Hours{}) {
		parts = append(parts, fmt.Sprintf("the whole machine from %v to %v", s.When.To, s.When.From))
	}
	return strings.Join(parts, ", ")
}
