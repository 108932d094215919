package container

import (
	"path/filepath"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/image"
	"github.com/joulecloud/joule/driver/oci"
)

// A Demand says whether an isolation feature, which a host may lack, is required, optional
// or off.
type Demand string

// The demands.
const (
	Auto     Demand = "auto"     // used where the host has it
	Required Demand = "required" // without it, nothing runs
	Off      Demand = "off"
)

func (d Demand) valid() bool { return d == Auto || d == Required || d == Off }

// Config configures how tasks are run and isolated.
type Config struct {
	DataDir          string   // absolute
	Runtimes         []string // OCI runtimes: names or absolute paths; the first that works is used
	Shim             string   // path of joule-shim; "": beside our executable, then on PATH
	AllowHostRoot    bool     // tasks may see the host's own root, read-only
	AllowHostNetwork bool     // tasks may be on the host's own network
	CDIDirs          []string // where GPUs are described
	Cores            []int    // that tasks may run on; nil: all
	Images           Images
	Isolation        Isolation
}

// Images configures the sources of images and their cache.
type Images struct {
	CacheDir   string
	CacheLimit int64 // bytes
	AuthFile   string
	Registries []string
	Insecure   []string
	LocalDirs  []string

	SizeByDisk    bool  // a large disk raises CacheLimit
	DownloadLimit int64 // bytes for one customer in a day; 0: twice the cache's size
}

// Isolation configures how tasks are isolated from the host and from each other.
type Isolation struct {
	UserNamespace Demand
	Seccomp       Demand
	CapAllow      []string // "CAP_…": what a task may have
	PidsMax       int64
	DiskMax       int64    // bytes: what a task may hold of the host's disk
	CPUHardLimit  bool     // no task uses more CPU than it asked for
	AllowNetworks []string // non-public networks that groups may reach; see fence
	AllowPaths    []string // host paths that jobs may mount, with everything below them
	OpenSMTP      bool     // groups may send mail to the internet
	Bandwidth     int64    // bytes a second in each direction, for all groups together; 0: no limit
	NomadGuardOff bool     // tasks run even if the Nomad client isn't guarded
}

// DefaultImages returns the default settings, which allow every registry.
func DefaultImages() Images {
	return Images{CacheLimit: 20 << 30, SizeByDisk: true, Registries: []string{"*"}}
}

// DefaultIsolation returns settings that trust no customer. A supplier whose host lacks a
// feature must opt out explicitly.
func DefaultIsolation() Isolation {
	return Isolation{UserNamespace: Required, Seccomp: Required, CapAllow: oci.DefaultCapabilities, PidsMax: 4096, DiskMax: 50 << 30}
}

// Validate reports every fault, each with its field and value.
func (c *Isolation) Validate(bad func(string, ...any)) {
	if !c.UserNamespace.valid() {
		bad("isolation.user_namespace: must be \"auto\", \"required\" or \"off\" (got %q)", c.UserNamespace)
	}
	if !c.Seccomp.valid() {
		bad("isolation.seccomp: must be \"auto\", \"required\" or \"off\" (got %q)", c.Seccomp)
	}
	if c.PidsMax < 1 || c.PidsMax > 4<<20 {
		bad("isolation.pids_max: must be from 1 to %d (got %d)", 4<<20, c.PidsMax)
	}
	if c.DiskMax < 1<<20 {
		bad("isolation.disk_max: must be at least \"1MiB\" (got %d bytes)", c.DiskMax)
	}
	for i, n := range c.AllowNetworks {
		if _, ok := parsePort(n); ok {
			continue
		}
		if _, err := parseNetwork(n); err != nil && n != everyNetwork {
			bad("isolation.allow_networks[%d]: %v", i, err)
		}
	}
	for i, p := range c.AllowPaths {
		if !filepath.IsAbs(p) || filepath.Clean(p) != p || p == "/" {
			bad("isolation.allow_paths[%d]: must be the absolute path of a directory or file below / (got %q)", i, p)
		}
	}
}

// Store is the image cache's configuration.
func (c *Config) Store() image.Config {
	return image.Config{
		Dir: c.Images.CacheDir, RunDir: c.RunDir(), LimitBytes: c.Images.CacheLimit, AuthFile: c.Images.AuthFile,
		Registries: c.Images.Registries, Insecure: c.Images.Insecure, LocalDirs: c.Images.LocalDirs,
		SizeByDisk: c.Images.SizeByDisk, DownloadBytes: c.Images.DownloadLimit,
	}
}

// RunDir returns where task roots are mounted. Unlike data_dir, every user can traverse its
// path, which tasks in user namespaces need.
func (c *Config) RunDir() string {
	return filepath.Join("/run/joule", hostapi.ContainerID(c.DataDir)[:12])
}
