// Package taskconfig reads a task's config block, and makes the checks that give the same result on every host. The driver
// calls Resolve when a task starts, and admission when a job is submitted, so that both refuse the same configs. hostd repeats
// some of the checks on its requests, and adds those that depend on its host.
package taskconfig

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"
)

// Config is the config block of a customer's task.
type Config struct {
	// Without an image, Command is a program of the supplier's own root, where
	// that is allowed. With one, what is left out is the image's.
	Image        string            `codec:"image"`
	PullTimeout  string            `codec:"image_pull_timeout"` // "5m"
	Entrypoint   any               `codec:"entrypoint"`         // see StringList; nil: the image's
	Runtime      string            `codec:"runtime"`            // "": the supplier's first
	ReadOnlyRoot bool              `codec:"readonly_rootfs"`
	CapAdd       []string          `codec:"cap_add"`
	CapDrop      []string          `codec:"cap_drop"`
	Ulimit       map[string]string `codec:"ulimit"`       // "soft:hard"
	NetworkMode  string            `codec:"network_mode"` // "none", "host"; "" and "bridge": the group's
	PidsLimit    int64             `codec:"pids_limit"`
	DiskLimit    int64             `codec:"disk_limit"` // MiB
	CPUHardLimit bool              `codec:"cpu_hard_limit"`

	Command  string   `codec:"command"`
	Args     []string `codec:"args"`
	WorkDir  string   `codec:"work_dir"`
	Budget   string   `codec:"budget"` // USD for the whole job; "": no limit
	MaxPrice MaxPrice `codec:"max_price"`
	Devices  any      `codec:"devices"` // see StringList; UUIDs of GPUs, where the supplier lets jobs name them
	Pool     *Pool    `codec:"pool"`    // nil: the task runs for itself

	Service *ServiceKey `codec:"service"` // nil: no user reaches it by a gateway
	Reach   []string    `codec:"reach"`   // private names of the customer's services

	PeerKeys
	AppKeys
}

// AppKeys are the keys for secrets and kept output.
type AppKeys struct {
	Secrets    []string `codec:"secrets"`
	AuthSecret string   `codec:"auth_secret"`
	LogKeep    string   `codec:"log_keep"`
}

// MaxPrice is the highest price in USD that a customer accepts, by the name of the
// dimension; "": not given.
type MaxPrice map[string]string

// Validate reports the faults of single keys at once, naming field and value. Resolve finds the others.
func (c *Config) Validate() error {
	var faults []error
	if c.Image == "" {
		for _, f := range []struct {
			name string
			set  bool
		}{{"entrypoint", c.Entrypoint != nil}, {"image_pull_timeout", c.PullTimeout != ""}, {"readonly_rootfs", c.ReadOnlyRoot}} {
			if f.set {
				faults = append(faults, fmt.Errorf("%s: needs an image", f.name))
			}
		}
	}
	if _, err := c.pullTimeout(); err != nil {
		faults = append(faults, err)
	}
	if c.PidsLimit < 0 {
		faults = append(faults, fmt.Errorf("pids_limit: must not be negative (got %d)", c.PidsLimit))
	}
	if c.DiskLimit < 0 {
		faults = append(faults, fmt.Errorf("disk_limit: must not be negative (got %d)", c.DiskLimit))
	}
	for i, arg := range StringList(c.Entrypoint) {
		if strings.ContainsRune(arg, 0) {
			faults = append(faults, fmt.Errorf("entrypoint[%d]: must not hold a NUL byte (got %q)", i, arg))
		}
	}
	if c.Image != "" && c.Command == "" {
		// The image's own command.
	} else if strings.TrimSpace(c.Command) == "" {
		faults = append(faults, fmt.Errorf("command: must not be empty (got %q)", c.Command))
	} else if strings.ContainsRune(c.Command, 0) {
		faults = append(faults, fmt.Errorf("command: must not hold a NUL byte (got %q)", c.Command))
	}
	for i, arg := range c.Args {
		if strings.ContainsRune(arg, 0) {
			faults = append(faults, fmt.Errorf("args[%d]: must not hold a NUL byte (got %q)", i, arg))
		}
	}
	switch mode, _, of := strings.Cut(c.NetworkMode, ":"); {
	case of && (mode == "container" || mode == "task"): // see onHostNetwork
	case slices.Contains([]string{"", "none", "host", "bridge", "default", "private", "slirp4netns", "pasta"}, c.NetworkMode):
	default:
		faults = append(faults, fmt.Errorf("network_mode: must be \"bridge\", \"host\", \"none\" or left out: tasks that speak to each other are in one group, with mode = \"bridge\" in its network block (got %q)", c.NetworkMode))
	}
	for i, d := range StringList(c.Devices) {
		if (d == "" || path.IsAbs(d)) && !slices.Contains(everyDevice, d) {
			faults = append(faults, fmt.Errorf("devices[%d]: of a supplier's devices tasks get GPUs alone: write device \"nvidia/gpu\" {} in resources (got %q)", i, d))
		}
	}
	faults = append(faults, c.validate(c.Image))
	if c.WorkDir != "" && !path.IsAbs(c.WorkDir) {
		faults = append(faults, fmt.Errorf("work_dir: must be absolute (got %q)", c.WorkDir))
	}
	if c.Pool != nil {
		faults = append(faults, c.Pool.Validate())
	}
	return errors.Join(faults...)
}

// everyDevice are the devices that every task has.
var everyDevice = []string{"/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty"}

// GPUs are the UUIDs that the job names.
func (c *Config) GPUs() []string {
	return slices.DeleteFunc(slices.Clone(StringList(c.Devices)), path.IsAbs)
}

// PullMax bounds how long a lease is held for a task that isn't there yet.
const PullMax = 2 * time.Hour

// pullTimeout is how long the image may take; 0 leaves that to hostd, which knows its size.
func (c *Config) pullTimeout() (time.Duration, error) {
	if c.PullTimeout == "" {
		return 0, nil
	}
	d, err := time.ParseDuration(c.PullTimeout)
	if err != nil || d <= 0 || d > PullMax {
		return 0, fmt.Errorf("image_pull_timeout: must be a duration up to %v such as \"5m\" (got %q)", PullMax, c.PullTimeout)
	}
	return d, nil
}
