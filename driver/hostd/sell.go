package hostd

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/owner"
)

// sellFile is the HCL form of owner.Sell.
type sellFile struct {
	Cores  *int     `hcl:"cores"`
	Memory *string  `hcl:"memory"`
	GPUs   []string `hcl:"gpus,optional"`
	When   *string  `hcl:"when"`

	SMTP      bool    `hcl:"smtp,optional"`
	Bandwidth *string `hcl:"bandwidth"`
	Traffic   *string `hcl:"traffic"`
}

func (f *sellFile) read(s *owner.Sell, faults *Faults) {
	if f == nil {
		return
	}
	if f.Cores != nil {
		s.Cores = *f.Cores
		if s.Cores < 1 {
			faults.add("sell.cores: must be at least 1 (got %d)", s.Cores)
		}
	}
	if f.Memory != nil {
		n, err := parseBytes(*f.Memory)
		s.MemoryMiB = n >> 20
		if err != nil {
			faults.add("sell.memory: %v", err)
		} else if n == 0 {
			faults.add("sell.memory: must be above 0 (got %q)", *f.Memory)
		}
	}
	s.GPUs = f.GPUs
	if err := gpu.CheckUUIDs("sell.gpus", s.GPUs); err != nil {
		for fault := range strings.SplitSeq(err.Error(), "\n") {
			faults.add("%s", fault)
		}
	}
	if f.When != nil {
		var err error
		if s.When, err = owner.ParseHours(*f.When); err != nil {
			faults.add("sell.when: %v", err)
		}
	}
	s.SMTP = f.SMTP
	if f.Bandwidth != nil {
		s.Bandwidth = parseQuantity(*f.Bandwidth, bandwidthUnits)
		if s.Bandwidth < bandwidthMin || s.Bandwidth > bandwidthMax {
			faults.add("sell.bandwidth: must be from \"1Mbit\" to \"100Gbit\", per second (got %q)", *f.Bandwidth)
		}
	}
	if f.Traffic != nil {
		s.TrafficBytes = parseQuantity(*f.Traffic, trafficUnits)
		if s.TrafficBytes == 0 {
			faults.add("sell.traffic: must be a size such as \"500GB\" or \"1TiB\", per month (got %q)", *f.Traffic)
		}
	}
}

// Bounds of sell.bandwidth, in bytes a second.
const (
	bandwidthMin = 1e6 / 8
	bandwidthMax = 100e9 / 8
)

// The units that providers write into their contracts, in bytes.
var (
	bandwidthUnits = map[string]float64{"mbit": 1e6 / 8, "mbit/s": 1e6 / 8, "mbps": 1e6 / 8, "gbit": 1e9 / 8, "gbit/s": 1e9 / 8, "gbps": 1e9 / 8}
	trafficUnits   = map[string]float64{"mb": 1e6, "gb": 1e9, "tb": 1e12, "mib": 1 << 20, "gib": 1 << 30, "tib": 1 << 40}
)

var quantityPattern = regexp.MustCompile(`^([0-9]{1,6}(?:\.[0-9]{1,3})?) *([a-z/]+)$`)

// parseQuantity reads a number and one of the units, in any letter case. It returns 0 for other text.
func parseQuantity(text string, units map[string]float64) int64 {
	m := quantityPattern.FindStringSubmatch(strings.ToLower(strings.TrimSpace(text)))
	if m == nil {
		return 0
	}
	number, _ := strconv.ParseFloat(m[1], 64) // the pattern has checked it
	return int64(number * units[m[2]])
}

// soldCores returns the cores that tasks may run on; nil means all.
func (c *Config) soldCores() ([]int, error) {
	if c.Sell.Cores == 0 {
		return nil, nil
	}
	m, err := owner.ReadMachine("")
	if err != nil {
		return nil, err
	}
	return c.Sell.CoresOn(m), nil
}

// memoryLimit returns how many MiB a task may grow to, or what it asked for if it has no limit.
func memoryLimit(req *hostapi.StartRequest) int64 { return max(req.MemoryMiB, req.MemoryMax) }

// admitMemory refuses a task that could take the tasks beyond sell.memory. The caller holds d.mu.
func (d *daemon) admitMemory(req *hostapi.StartRequest) error {
	left := d.cfg.Sell.MemoryMiB
	if left == 0 {
		return nil
	}
	if req.MemoryMax == hostapi.NoLimit || memoryLimit(req) == 0 {
		return apiError(hostapi.ErrRefused, "memory_max: must be a limit, since host %q sells only %d MiB (got %d)", d.cfg.Host, left, req.MemoryMax)
	}
	for _, t := range d.tasks {
		// An older invocation of the same task is killed before this one runs.
		if !t.hasExited() && (t.alloc != req.AllocID || t.name != req.Task) {
			left -= t.memory
		}
	}
	if memoryLimit(req) > left {
		return apiError(hostapi.ErrRefused, "memory: host %q has %d MiB left of the %d that it sells (got %d)", d.cfg.Host, max(left, 0), d.cfg.Sell.MemoryMiB, memoryLimit(req))
	}
	return nil
}

// admitReservation refuses a task whose memory the machine doesn't have, whatever Nomad was told. The caller holds d.mu.
func (d *daemon) admitReservation(req *hostapi.StartRequest) error {
	if d.around.machine == nil {
		return nil
	}
	left := d.around.machine.MemoryMiB
	for _, t := range d.tasks {
		if !t.hasExited() && (t.alloc != req.AllocID || t.name != req.Task) {
			left -= t.reserved
		}
	}
	if req.MemoryMiB > left {
		return apiError(hostapi.ErrRefused, "memory: host %q has %d MiB left of the machine's %d (got %d)", d.cfg.Host, max(left, 0), d.around.machine.MemoryMiB, req.MemoryMiB)
	}
	return nil
}
