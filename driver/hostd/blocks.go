package hostd

import (
	"fmt"
	"math"
	"regexp"
	"strconv"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/oci"
)

// imagesFile and isolationFile are the HCL forms of container.Images and Isolation.
type imagesFile struct {
	CacheDir   string   `hcl:"cache_dir,optional"`
	CacheLimit *string  `hcl:"cache_limit"`
	AuthFile   string   `hcl:"auth_file,optional"`
	Registries []string `hcl:"registries,optional"`
	Insecure   []string `hcl:"insecure_registries,optional"`
	LocalDirs  []string `hcl:"local_dirs,optional"`

	DownloadLimit *string `hcl:"download_limit"`
}

type isolationFile struct {
	UserNamespace *string  `hcl:"user_namespace"`
	Seccomp       *string  `hcl:"seccomp"`
	NomadGuard    *string  `hcl:"nomad_guard"`
	CapAllow      []string `hcl:"cap_allow,optional"`
	PidsMax       *int64   `hcl:"pids_max"`
	DiskMax       *string  `hcl:"disk_max"`
	CPUHardLimit  bool     `hcl:"cpu_hard_limit,optional"`
	AllowNetworks []string `hcl:"allow_networks,optional"`
	AllowPaths    []string `hcl:"allow_paths,optional"`
}

func (f *imagesFile) read(c *container.Images, faults *Faults) {
	if f == nil {
		return
	}
	c.CacheDir, c.AuthFile, c.Insecure, c.LocalDirs = f.CacheDir, f.AuthFile, f.Insecure, f.LocalDirs
	if f.Registries != nil {
		c.Registries = f.Registries
	}
	if f.DownloadLimit != nil {
		n, err := parseBytes(*f.DownloadLimit)
		if err != nil || n == 0 {
			faults.add("images.download_limit: must be a size above 0, such as \"200GiB\" (got %q)", *f.DownloadLimit)
		}
		c.DownloadLimit = n
	}
	if f.CacheLimit == nil {
		return
	}
	n, err := parseBytes(*f.CacheLimit)
	if err != nil {
		faults.add("images.cache_limit: %v", err)
		return
	}
	c.CacheLimit, c.SizeByDisk = n, false
}

func (f *isolationFile) read(c *container.Isolation, faults *Faults) {
	if f == nil {
		return
	}
	if f.UserNamespace != nil {
		c.UserNamespace = container.Demand(*f.UserNamespace)
	}
	if f.Seccomp != nil {
		c.Seccomp = container.Demand(*f.Seccomp)
	}
	if f.NomadGuard != nil {
		demand := container.Demand(*f.NomadGuard)
		if demand != container.Required && demand != container.Off {
			faults.add("isolation.nomad_guard: must be \"required\" or \"off\" (got %q)", demand)
		}
		c.NomadGuardOff = demand == container.Off
	}
	if f.PidsMax != nil {
		c.PidsMax = *f.PidsMax
	}
	if f.DiskMax != nil {
		n, err := parseBytes(*f.DiskMax)
		if err != nil {
			faults.add("isolation.disk_max: %v", err)
		} else {
			c.DiskMax = n
		}
	}
	c.CPUHardLimit, c.AllowNetworks, c.AllowPaths = f.CPUHardLimit, f.AllowNetworks, f.AllowPaths
	if f.CapAllow == nil {
		return
	}
	c.CapAllow = nil
	for i, name := range f.CapAllow {
		k, err := oci.Capability(name)
		if err != nil {
			faults.add("isolation.cap_allow[%d]: %v", i, err)
			continue
		}
		c.CapAllow = append(c.CapAllow, k)
	}
}

var bytesPattern = regexp.MustCompile(`^([0-9]{1,12}) ?(MiB|GiB|TiB)$`)

// parseBytes reads "500MiB", "20GiB", "1TiB".
func parseBytes(s string) (int64, error) {
	m := bytesPattern.FindStringSubmatch(s)
	if m == nil {
		return 0, fmt.Errorf("must be a size such as \"20GiB\" (got %q)", s)
	}
	n, err := strconv.ParseInt(m[1], 10, 64)
	shift := map[string]int{"MiB": 20, "GiB": 30, "TiB": 40}[m[2]]
	if err != nil || n > math.MaxInt64>>shift {
		return 0, fmt.Errorf("is too large (got %q)", s)
	}
	return n << shift, nil
}
