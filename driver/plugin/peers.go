package plugin

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/dockerkeys"
)

// PeerKeys are the keys of Nomad's docker and podman drivers that a job may bring along,
// with the meaning that they have there.
type PeerKeys struct {
	Ports   []string    `codec:"ports"`
	PortMap blocks[int] `codec:"port_map"`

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

	Interactive bool           `codec:"interactive"`
	TTY         bool           `codec:"tty"`
	Init        bool           `codec:"init"`
	GroupAdd    []string       `codec:"group_add"`
	Labels      blocks[string] `codec:"labels"`
	Sysctl      blocks[string] `codec:"sysctl"`
	WorkingDir  string         `codec:"working_dir"` // podman's name of work_dir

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

// OtherKeys are the Docker and Podman keys that a supplier's host can't honour.
type OtherKeys dockerkeys.OtherKeys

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
		if _, _, err := extraHost(h); err != nil {
			bad("extra_hosts[%d]: %w", i, err)
		}
	}
	if k.MemoryHardLimit < 0 {
		bad("memory_hard_limit: must not be negative (got %d)", k.MemoryHardLimit)
	}
	if l := k.Logging; l != nil && !l.isNomads() && !l.isNone() {
		bad("logging: a task's log goes to Nomad (nomad alloc logs): leave this out, or have a task beside it send on what is in /alloc/logs (got %q)", l.name())
	}
	_, volumesErr := k.jobVolumes(volumeDirs{})
	_, tmpfsErr := k.jobTmpfs()
	_, modelsErr := k.jobModels()
	return errors.Join(append(faults, volumesErr, tmpfsErr, modelsErr, dockerkeys.Check((*dockerkeys.OtherKeys)(&k.OtherKeys)))...)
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

// applyTo copies the keys' settings into a request for hostd. The keys must be valid.
func (k *PeerKeys) applyTo(req *hostapi.StartRequest, dirs volumeDirs) error {
	var err error
	if req.Volumes, err = k.jobVolumes(dirs); err != nil {
		return err
	}
	if req.Tmpfs, err = k.jobTmpfs(); err != nil {
		return err
	}
	if req.Models, err = k.jobModels(); err != nil {
		return err
	}
	if req.ShmBytes, err = parseSize(k.ShmSize); err != nil {
		return err
	}
	req.Groups, req.Labels, req.Sysctls = k.GroupAdd, k.Labels.all(), k.Sysctl.all()
	req.Init, req.Stdin, req.Terminal, req.OOMScoreAdj, req.CPUPeriodUs = k.Init, k.Interactive, k.TTY, k.OOMScoreAdj, k.CPUPeriod
	req.ForcePull = k.ForcePull
	if a := k.Auth; a != nil && a.Username != "" {
		req.Login = &hostapi.Login{Username: a.Username, Password: a.Password, Server: a.Server, Optional: k.AuthSoftFail}
	}
	if req.WorkDir == "" {
		req.WorkDir = k.WorkingDir
	}
	// As people write it for Docker and Podman.
	req.Image = strings.TrimPrefix(strings.TrimPrefix(req.Image, "https://"), "docker://")
	if k.Load != "" {
		name := req.Image
		for _, hub := range []string{"docker.io/", "library/"} { // docker save leaves them out
			name = strings.TrimPrefix(name, hub)
		}
		if i := strings.LastIndexByte(name, ':'); i < 0 || strings.ContainsRune(name[i:], '/') {
			name += ":latest"
		}
		req.Image = "docker-archive:local/" + strings.TrimPrefix(k.Load, "/local/") + ":" + name
	}
	if l := k.Logging; l != nil && l.isNone() {
		req.StdoutPath, req.StderrPath = "", ""
	}
	if size := k.StorageOpt["size"]; size != "" {
		n, err := parseSize(size)
		if err != nil {
			return err
		}
		if mib := max(n>>20, 1); req.DiskLimit == 0 || mib < req.DiskLimit {
			req.DiskLimit = mib
		}
	}
	if req.MemoryMax == hostapi.NoLimit { // as Docker's driver has it, which leaves memory_hard_limit out then
		return nil
	}
	if hard, most := k.MemoryHardLimit, max(req.MemoryMiB, req.MemoryMax); hard > most {
		return fmt.Errorf("memory_hard_limit: must be at most what the task's resources have: write memory_max = %d there (got %d, memory is %d)", hard, hard, most)
	} else if hard > 0 && hard < req.MemoryMiB {
		return fmt.Errorf("memory_hard_limit: must be at least the task's memory of %d (got %d)", req.MemoryMiB, hard)
	} else if hard > 0 {
		req.MemoryMax = hard
	}
	return nil
}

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
