package taskconfig

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/cuda"
	"github.com/joulecloud/joule/internal/linuxnames"
	"github.com/joulecloud/joule/internal/secretname"
)

// NoLimit is a job's word for as much memory as there is, as Nomad has it.
const NoLimit = -1

// Placement is what Nomad gives a task, or will give it on any host.
type Placement struct {
	AllocID      string
	Namespace    string
	Dirs         Dirs
	MemoryMiB    int64
	MemoryMax    int64    // 0: MemoryMiB; negative: no limit
	HasGPU       bool     // by a device block
	GroupNetwork bool     // the group has a network namespace
	Ports        []string // the labels of the group's ports and the task's
}

// Settings are the parts of a request to hostd that aren't plain copies of a key.
type Settings struct {
	Volumes     []Volume
	Tmpfs       []Tmpfs
	Models      []Model
	ShmBytes    int64
	Login       *Login
	Image       string
	PullTimeout time.Duration
	Runtime     string
	WorkDir     string
	MemoryMax   int64 // MiB
	DiskLimit   int64 // MiB
	NoLogs      bool
	LogKeep     int64
	Secrets     map[string]string // their names, by variable
	NetworkHost bool
	Service     *Service
	Reach       []string
}

// Resolve returns what a config means for a task, or the faults with which every host would refuse it.
func (c *Config) Resolve(p *Placement) (*Settings, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	s := &Settings{
		Image:       c.imageRef(),
		WorkDir:     cmp.Or(c.WorkDir, c.WorkingDir),
		DiskLimit:   c.diskLimit(),
		NoLogs:      c.Logging != nil && c.Logging.isNone(),
		NetworkHost: c.onHostNetwork(p),
	}
	// Validate has reported the errors of these conversions.
	s.PullTimeout, _ = c.pullTimeout()
	s.Volumes, _ = c.jobVolumes(p.Dirs)
	s.Tmpfs, _ = c.jobTmpfs()
	s.Models, _ = c.jobModels()
	s.ShmBytes, _ = parseSize(c.ShmSize)
	if a := c.Auth; a != nil && a.Username != "" {
		s.Login = &Login{Username: a.Username, Password: a.Password, Server: a.Server, Optional: c.AuthSoftFail}
	}
	if c.Service != nil {
		s.Service = &Service{Port: c.Service.Port, Protocol: c.Service.Protocol, Private: c.Service.Private, Namespace: p.Namespace}
	}
	for _, name := range c.Reach {
		s.Reach = append(s.Reach, PrivateName(name))
	}
	var runtimeErr, memoryErr, logErr, secretsErr error
	s.Runtime, runtimeErr = c.runtime(p)
	s.MemoryMax, memoryErr = c.memoryMax(p)
	s.LogKeep, logErr = c.logKeep()
	s.Secrets, secretsErr = c.secrets()
	faults := slices.Concat(
		[]error{runtimeErr, memoryErr, logErr, secretsErr},
		c.checkNetwork(p),
		CheckService(s.Service, c.Pool != nil, s.NetworkHost),
		CheckReach(s.Reach, s.NetworkHost),
		checkMounts(s, p.Dirs),
		c.checkContainer(s),
	)
	if err := errors.Join(faults...); err != nil {
		return nil, err
	}
	return s, nil
}

// checkContainer checks the keys that hostd reads when it makes the task's container.
func (c *Config) checkContainer(s *Settings) []error {
	faults := []error{CheckRanges(s.ShmBytes, c.OOMScoreAdj, c.CPUPeriod), cuda.CheckUUIDs("devices", c.GPUs())}
	if c.Image != "" {
		faults = append(faults, CheckImage(s.Image, s.Login))
	}
	if s.WorkDir != "" && !path.IsAbs(s.WorkDir) {
		faults = append(faults, fmt.Errorf("working_dir: must be absolute (got %q)", s.WorkDir))
	}
	if c.Pool != nil {
		faults = append(faults, CheckPromote(c.Pool))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Ulimit)) {
		_, _, err := linuxnames.ParseUlimit(name, c.Ulimit[name])
		faults = append(faults, err)
	}
	for _, name := range slices.Sorted(maps.Keys(Merge(c.Sysctl))) {
		_, err := CheckSysctl(name, s.NetworkHost)
		faults = append(faults, err)
	}
	return append(faults, checkCapabilities("cap_add", c.CapAdd), checkCapabilities("cap_drop", c.CapDrop))
}

func checkCapabilities(field string, names []string) error {
	for i, name := range names {
		if _, err := linuxnames.Capability(name); err != nil && !strings.EqualFold(name, "all") {
			return fmt.Errorf("%s[%d]: %w", field, i, err)
		}
	}
	return nil
}

// diskLimit returns the lower of disk_limit and storage_opt's size.
func (c *Config) diskLimit() int64 {
	size := c.StorageOpt["size"]
	n, _ := parseSize(size) // Validate has checked it
	if mib := max(n>>20, 1); size != "" && (c.DiskLimit == 0 || mib < c.DiskLimit) {
		return mib
	}
	return c.DiskLimit
}

func (c *Config) runtime(p *Placement) (string, error) {
	if c.Runtime != "nvidia" { // Docker's, which gives GPUs; here a device block does
		return c.Runtime, nil
	}
	if !p.HasGPU && len(c.GPUs()) == 0 {
		return "", errors.New(`runtime: "nvidia" gives no GPU here: write device "nvidia/gpu" {} in the task's resources`)
	}
	return "", nil
}

func (c *Config) memoryMax(p *Placement) (int64, error) {
	hard, most := c.MemoryHardLimit, max(p.MemoryMiB, p.MemoryMax)
	switch {
	case p.MemoryMax < 0: // as Docker's driver has it, which leaves memory_hard_limit out then
		return NoLimit, nil
	case hard == 0:
		return p.MemoryMax, nil
	case hard > most:
		return 0, fmt.Errorf("memory_hard_limit: must be at most the task's memory of %d, which its resources set: write memory_max = %d there (got %d)", most, hard, hard)
	case hard < p.MemoryMiB:
		return 0, fmt.Errorf("memory_hard_limit: must be at least the task's memory of %d (got %d): leave it out, or lower memory in its resources", p.MemoryMiB, hard)
	}
	return hard, nil
}

func (k *AppKeys) logKeep() (int64, error) {
	n, err := parseSize(k.LogKeep)
	if err != nil || n != 0 && (n < 64<<10 || n > 64<<20) {
		return 0, fmt.Errorf(`log_keep: must be 0, or a size from "64k" to "64m" (got %q)`, k.LogKeep)
	}
	return n, nil
}

func (k *AppKeys) secrets() (names map[string]string, _ error) {
	if err := secretname.Check(k.AuthSecret); err != nil && k.AuthSecret != "" {
		return nil, fmt.Errorf("auth_secret: %w", err)
	}
	for i, entry := range k.Secrets {
		variable, name, err := secretname.ParseUse(entry)
		if err != nil {
			return nil, fmt.Errorf("secrets[%d]: %w", i, err)
		}
		if names == nil {
			names = map[string]string{}
		}
		names[variable] = name
	}
	return names, nil
}
