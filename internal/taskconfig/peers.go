package taskconfig

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

// PeerKeys are the keys of Nomad's docker and podman drivers that a job may bring along,
// with the meaning that they have there.
type PeerKeys struct {
	Ports   []string         `codec:"ports"`
	PortMap []map[string]int `codec:"port_map"`

	Volumes      []string   `codec:"volumes"`
	VolumeDriver string     `codec:"volume_driver"`
	Mount        []MountKey `codec:"mount"`
	Mounts       []MountKey `codec:"mounts"`
	Tmpfs        []string   `codec:"tmpfs"`
	ShmSize      string     `codec:"shm_size"`

	Hostname         string   `codec:"hostname"`
	ExtraHosts       []string `codec:"extra_hosts"`
	DNS              []string `codec:"dns"` // podman's name of the next
	DNSServers       []string `codec:"dns_servers"`
	DNSSearchDomains []string `codec:"dns_search_domains"`
	DNSOptions       []string `codec:"dns_options"`

	Interactive bool                `codec:"interactive"`
	TTY         bool                `codec:"tty"`
	Init        bool                `codec:"init"`
	GroupAdd    []string            `codec:"group_add"`
	Labels      []map[string]string `codec:"labels"`
	Sysctl      []map[string]string `codec:"sysctl"`
	WorkingDir  string              `codec:"working_dir"` // podman's name of work_dir

	Auth         *AuthKey `codec:"auth"`
	AuthSoftFail bool     `codec:"auth_soft_fail"`
	ForcePull    bool     `codec:"force_pull"`
	Load         string   `codec:"load"` // a file that `docker save` wrote, in /local

	Logging         *LoggingKey       `codec:"logging"`
	StorageOpt      map[string]string `codec:"storage_opt"`
	MemoryHardLimit int64             `codec:"memory_hard_limit"` // MiB
	CPUPeriod       int64             `codec:"cpu_cfs_period"`    // µs
	OOMScoreAdj     int               `codec:"oom_score_adj"`

	OtherKeys
}

// AuthKey is a login for the image's registry.
type AuthKey struct {
	Username  string `codec:"username"`
	Password  string `codec:"password"`
	Server    string `codec:"server_address"`
	TLSVerify *bool  `codec:"tls_verify"`
}

// LoggingKey says where logs go; here that is Nomad.
type LoggingKey struct {
	Type   string `codec:"type"`
	Driver string `codec:"driver"`
}

func (k *PeerKeys) validate(image string) error {
	var faults []error
	bad := func(format string, args ...any) { faults = append(faults, fmt.Errorf(format, args...)) }
	if image == "" {
		for _, f := range []struct {
			name string
			set  bool
		}{{"auth", k.Auth != nil}, {"force_pull", k.ForcePull}, {"group_add", len(k.GroupAdd) > 0}, {"init", k.Init}, {"load", k.Load != ""},
			{"mount", len(k.Mount)+len(k.Mounts) > 0}, {"volumes", len(k.Volumes) > 0}} {
			if f.set {
				bad("%s: needs an image", f.name)
			}
		}
	}
	if a := k.Auth; a != nil {
		if (a.Username == "") != (a.Password == "") {
			bad("auth: must have both a username and a password (got username %q)", a.Username)
		}
		if a.TLSVerify != nil && !*a.TLSVerify {
			bad("auth.tls_verify: must be left out: which registries are asked without TLS is the supplier's to say")
		}
	}
	if _, err := parseSize(k.ShmSize); err != nil {
		bad("shm_size: %w", err)
	}
	for name, value := range k.StorageOpt {
		if _, err := parseSize(value); name != "size" || err != nil {
			bad("storage_opt: must be a size such as { size = \"20G\" } (got %s = %q)", name, value)
		}
	}
	if len(k.Hostname) > 63 || strings.Trim(strings.ToLower(k.Hostname), "abcdefghijklmnopqrstuvwxyz0123456789-._") != "" {
		bad("hostname: must be a host's name of at most 63 letters, digits, dots and dashes (got %q)", k.Hostname)
	}
	for _, list := range [][]string{k.DNS, k.DNSServers, k.DNSSearchDomains, k.DNSOptions} {
		for _, v := range list {
			if v == "" || strings.ContainsAny(v, " \t\n") {
				bad("dns: must not be empty, or hold blanks (got %q)", v)
			}
		}
	}
	for i, h := range k.ExtraHosts {
		if _, _, err := ExtraHost(h); err != nil {
			bad("extra_hosts[%d]: %w", i, err)
		}
	}
	if k.MemoryHardLimit < 0 {
		bad("memory_hard_limit: must not be negative (got %d)", k.MemoryHardLimit)
	}
	if l := k.Logging; l != nil && !l.isNomads() && !l.isNone() {
		bad("logging: a task's log goes to Nomad (nomad alloc logs): leave this out, or have a task beside it send on what is in /alloc/logs (got %q)", l.name())
	}
	_, volumesErr := k.jobVolumes(Dirs{})
	_, tmpfsErr := k.jobTmpfs()
	_, modelsErr := k.jobModels()
	return errors.Join(append(faults, volumesErr, tmpfsErr, modelsErr, CheckOtherKeys(&k.OtherKeys))...)
}

func (l *LoggingKey) name() string {
	if l.Type != "" {
		return l.Type
	}
	return l.Driver
}

// isNomads says whether the logs stay on the host, where Nomad's are.
func (l *LoggingKey) isNomads() bool {
	switch l.name() {
	case "", "json-file", "local", "journald", "k8s-file", "passthrough", "nomad":
		return true
	}
	return false
}

func (l *LoggingKey) isNone() bool { return l.name() == "none" }

var sizePattern = regexp.MustCompile(`^([0-9]+) ?([bkmgt]?)(i?b)?$`)

// parseSize reads a size as Docker and Podman do: "64m", "1gb", bytes; "" is 0.
func parseSize(text string) (int64, error) {
	if text == "" {
		return 0, nil
	}
	m := sizePattern.FindStringSubmatch(strings.ToLower(text))
	if m == nil {
		return 0, fmt.Errorf("must be a number of bytes, or a size such as \"64m\" (got %q)", text)
	}
	n, err := strconv.ParseInt(m[1], 10, 64)
	shift := map[string]int{"k": 10, "m": 20, "g": 30, "t": 40}[m[2]]
	if err != nil || n > math.MaxInt64>>shift {
		return 0, fmt.Errorf("is too large (got %q)", text)
	}
	return n << shift, nil
}
