package oci

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"

	"github.com/moby/profiles/seccomp"
	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/linuxnames"
)

// DefaultCapabilities are those that Nomad grants a task by default.
var DefaultCapabilities = linuxnames.DefaultCapabilities

// Capability is the kernel's name of a capability, however it was written:
// "net_raw", "CAP_NET_RAW".
func Capability(name string) (string, error) { return linuxnames.Capability(name) }

// Capabilities are those of a task: the default ones that the host allows, and
// those added, less those dropped. "all" adds all that the host allows, or drops
// all before anything is added. What the host doesn't allow is refused.
func Capabilities(add, drop, allowed []string) ([]string, error) {
	var errs []error
	set := map[string]bool{}
	for _, c := range DefaultCapabilities {
		if slices.Contains(allowed, c) {
			set[c] = true
		}
	}
	named := func(field string, names []string, do func(i int, c string), all func()) {
		for i, n := range names {
			if strings.EqualFold(n, "all") {
				all()
				continue
			}
			c, err := Capability(n)
			if err != nil {
				errs = append(errs, fmt.Errorf("%s[%d]: %w", field, i, err))
				continue
			}
			do(i, c)
		}
	}
	dropped := map[string]bool{}
	named("cap_drop", drop, func(_ int, c string) { dropped[c] = true }, func() { clear(set) })
	named("cap_add", add, func(i int, c string) {
		if !slices.Contains(allowed, c) {
			errs = append(errs, fmt.Errorf("cap_add[%d]: this host's supplier doesn't allow it (got %q, isolation.cap_allow is %q)", i, add[i], allowed))
		}
		set[c] = true
	}, func() {
		for _, c := range allowed {
			set[c] = true
		}
	})
	maps.DeleteFunc(set, func(c string, _ bool) bool { return dropped[c] })
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return append([]string{}, slices.Sorted(maps.Keys(set))...), nil
}

// Ulimit is a limit of a task's processes.
type Ulimit struct {
	Name       string // "nofile"
	Soft, Hard uint64 // Unlimited: none
}

// Unlimited is a limit that is none.
const Unlimited = ^uint64(0)

// ulimits are the kernel's, by name.
var ulimits = map[string]int{
	"core": unix.RLIMIT_CORE, "cpu": unix.RLIMIT_CPU, "data": unix.RLIMIT_DATA, "fsize": unix.RLIMIT_FSIZE,
	"locks": unix.RLIMIT_LOCKS, "memlock": unix.RLIMIT_MEMLOCK, "msgqueue": unix.RLIMIT_MSGQUEUE, "nice": unix.RLIMIT_NICE,
	"nofile": unix.RLIMIT_NOFILE, "nproc": unix.RLIMIT_NPROC, "rss": unix.RLIMIT_RSS, "rtprio": unix.RLIMIT_RTPRIO,
	"rttime": unix.RLIMIT_RTTIME, "sigpending": unix.RLIMIT_SIGPENDING, "stack": unix.RLIMIT_STACK,
}

// ParseUlimit reads "soft", "soft:hard", each a number or "unlimited".
func ParseUlimit(name, text string) (Ulimit, error) {
	soft, hard, err := linuxnames.ParseUlimit(name, text)
	if err != nil {
		return Ulimit{}, err
	}
	u := Ulimit{Name: name, Soft: soft, Hard: hard}
	u.lowerUnlimited()
	return u, u.check()
}

// lowerUnlimited reads "unlimited" as all that the host allows.
func (u *Ulimit) lowerUnlimited() {
	var own unix.Rlimit
	resource, known := ulimits[u.Name]
	if !known || u.Hard != Unlimited || unix.Getrlimit(resource, &own) != nil {
		return
	}
	u.Hard = own.Max
	if u.Soft == Unlimited {
		u.Soft = own.Max
	}
}

// check compares the limit with the host's own, which it can't exceed.
func (u Ulimit) check() error {
	r, ok := ulimits[u.Name]
	if !ok {
		return fmt.Errorf("ulimit.%s: no such limit, there are %s", u.Name, strings.Join(slices.Sorted(maps.Keys(ulimits)), ", "))
	}
	if u.Name == "core" && coresPiped() {
		return fmt.Errorf("ulimit.core: must be left out: this host hands core dumps to a program of its own (%s)", corePattern)
	}
	if u.Soft > u.Hard {
		return fmt.Errorf("ulimit.%s: the soft limit must not exceed the hard one (got %d:%d)", u.Name, u.Soft, u.Hard)
	}
	var own unix.Rlimit
	if err := unix.Getrlimit(r, &own); err != nil {
		return fmt.Errorf("ulimit.%s: read the host's: %w", u.Name, err)
	}
	if u.Hard > own.Max {
		return fmt.Errorf("ulimit.%s: must be at most the host's own %d (got %d)", u.Name, own.Max, u.Hard)
	}
	return nil
}

// corePattern is where core dumps go.
const corePattern = "/proc/sys/kernel/core_pattern"

// coresPiped says that the kernel hands core dumps to a program of the host's. It
// runs as root and outside the task's limits, whatever a task's limit of its dumps.
func coresPiped() bool {
	b, err := os.ReadFile(corePattern)
	return err == nil && strings.HasPrefix(string(b), "|")
}

// rlimits gives a task as many files as the host's limit allows us, and no core
// dumps unless it asks. Nothing is raised: that takes CAP_SYS_RESOURCE.
func rlimits(asked []Ulimit) []specs.POSIXRlimit {
	set := map[string]specs.POSIXRlimit{}
	put := func(name string, soft, hard uint64) {
		t := "RLIMIT_" + strings.ToUpper(name)
		set[t] = specs.POSIXRlimit{Type: t, Soft: soft, Hard: hard}
	}
	var l unix.Rlimit
	if coresPiped() {
		put("core", 1, 1) // core(5): only a limit of 1 keeps the program from being run
	} else if err := unix.Getrlimit(unix.RLIMIT_CORE, &l); err == nil {
		put("core", 0, l.Max)
	}
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &l); err == nil {
		put("nofile", l.Max, l.Max)
	}
	for _, u := range asked {
		put(u.Name, u.Soft, u.Hard)
	}
	var out []specs.POSIXRlimit
	for _, k := range slices.Sorted(maps.Keys(set)) {
		out = append(out, set[k])
	}
	return out
}

// What the kernel takes for a group's shares. A runtime fails at others, on v2 too,
// where it makes a weight of 1 to 10000 of them.
const (
	sharesMin = 2
	sharesMax = 1 << 18
)

// cpuPeriod is what a hard CPU limit is counted over, in µs: the kernel's own.
const cpuPeriod = 100_000

// resources are the task's limits.
func (t *Task) resources() *specs.LinuxResources {
	pidsMax := t.PidsMax
	if pidsMax == 0 {
		pidsMax = PidsMaxDefault
	}
	r := &specs.LinuxResources{
		Devices: []specs.LinuxDeviceCgroup{{Allow: false, Access: "rwm"}},
		Pids:    &specs.LinuxPids{Limit: &pidsMax},
	}
	if t.CPUShares > 0 || t.CPUMilli > 0 || t.Cores != "" {
		r.CPU = &specs.LinuxCPU{Cpus: t.Cores}
	}
	if t.CPUShares > 0 {
		shares := min(max(t.CPUShares, sharesMin), sharesMax)
		r.CPU.Shares = &shares
	}
	if t.CPUMilli > 0 {
		period := uint64(cpuPeriod)
		if t.CPUPeriod > 0 {
			period = uint64(t.CPUPeriod)
		}
		quota := max(t.CPUMilli*int64(period)/1000, 1000) // the kernel's least
		r.CPU.Period, r.CPU.Quota = &period, &quota
	}
	if t.MemoryBytes > 0 {
		r.Memory = &specs.LinuxMemory{Limit: &t.MemoryBytes}
		if t.MemorySoft > 0 && t.MemorySoft < t.MemoryBytes {
			r.Memory.Reservation = &t.MemorySoft
		}
		if t.NoSwap {
			r.Memory.Swap = &t.MemoryBytes
		}
	} else if t.MemorySoft > 0 {
		r.Memory = &specs.LinuxMemory{Reservation: &t.MemorySoft}
	}
	if t.OOMGroup && r.Memory != nil {
		r.Unified = map[string]string{"memory.oom.group": "1"}
	}
	return r
}

// seccompProfile is Docker's default one, for the task's capabilities.
func seccompProfile(s *specs.Spec) (*specs.LinuxSeccomp, error) {
	p, err := seccomp.GetDefaultProfile(s)
	if err != nil {
		return nil, fmt.Errorf("make seccomp profile: %w", err)
	}
	return p, nil
}
