package taskconfig

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Volume is a directory or file that a job asks to mount. A path outside the allocation
// must be one that the supplier allows.
type Volume struct {
	HostPath string `json:"host_path"`
	TaskPath string `json:"task_path"`
	ReadOnly bool   `json:"read_only,omitempty"`
	Make     bool   `json:"make,omitempty"` // create a directory if HostPath doesn't exist
	Fill     bool   `json:"fill,omitempty"` // if it is empty, copy in the image's files at TaskPath
}

// Tmpfs is a file system in the task's memory.
type Tmpfs struct {
	TaskPath string `json:"task_path"`
	Bytes    int64  `json:"bytes,omitempty"` // 0: no limit but the task's memory
	Mode     uint32 `json:"mode,omitempty"`  // 0: 1777
}

// Login is a name and password for a registry.
type Login struct {
	Username string `json:"username"`
	Password string `json:"password"`
	Server   string `json:"server,omitempty"`   // the registry that they are for; "": the image's
	Optional bool   `json:"optional,omitempty"` // if the login is refused, pull without it
}

// CheckRanges validates the numbers that the kernel bounds.
func CheckRanges(shmBytes int64, oomScoreAdj int, cpuPeriodUs int64) error {
	var errs []error
	for _, f := range []struct {
		name     string
		v, least int64
		most     int64
	}{{"shm_size", shmBytes, 0, 1 << 46}, {"oom_score_adj", int64(oomScoreAdj), 0, 1000}, {"cpu_cfs_period", cpuPeriodUs, 0, 1_000_000}} {
		if f.v < f.least || f.v > f.most {
			errs = append(errs, fmt.Errorf("%s: must be from %d to %d (got %d)", f.name, f.least, f.most, f.v))
		}
	}
	if cpuPeriodUs > 0 && cpuPeriodUs < 1000 {
		errs = append(errs, fmt.Errorf("cpu_cfs_period: must be at least 1000 µs (got %d)", cpuPeriodUs))
	}
	return errors.Join(errs...)
}

// The sysctls that a task may set, by namespace. An entry that ends in a dot or underscore
// is a prefix.
var (
	ipcSysctls = []string{"kernel.msgmax", "kernel.msgmnb", "kernel.msgmni", "kernel.sem", "kernel.shmall", "kernel.shmmax", "kernel.shmmni",
		"kernel.shm_rmid_forced", "fs.mqueue."}
	netSysctls = []string{"net.core.somaxconn", "net.ipv4.ip_local_port_range", "net.ipv4.ip_local_reserved_ports",
		"net.ipv4.ip_unprivileged_port_start", "net.ipv4.ping_group_range", "net.ipv4.tcp_"}
)

func listed(list []string, name string) bool {
	return slices.ContainsFunc(list, func(l string) bool {
		return name == l || (strings.HasSuffix(l, ".") || strings.HasSuffix(l, "_")) && strings.HasPrefix(name, l)
	})
}

// CheckSysctl refuses a sysctl that isn't a task's own, and reports whether it belongs to the task's network.
func CheckSysctl(name string, onHostNetwork bool) (ofNetwork bool, _ error) {
	switch {
	case strings.ContainsAny(name, "/\x00") || strings.Contains(name, ".."):
		return false, fmt.Errorf("sysctl: must be a name such as \"net.core.somaxconn\" (got %q)", name)
	case listed(ipcSysctls, name):
		return false, nil
	case !listed(netSysctls, name):
		return false, fmt.Errorf("sysctl: isn't a task's own, or could open the host's networks: leave it out (got %q). A task may set %s",
			name, strings.Join(slices.Concat(ipcSysctls, netSysctls), ", "))
	case onHostNetwork:
		return true, fmt.Errorf("sysctl: the host's network isn't the task's own: write mode = \"bridge\" in the group's network block (got %q)", name)
	}
	return true, nil
}
