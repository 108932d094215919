package container

import (
	"errors"
	"os"
	"path"
	"path/filepath"

	"github.com/joulecloud/joule/driver/oci"
)

// hostname is what the task's machine is called: in /etc/hostname and $HOSTNAME, as
// Docker has it, where an image would else show the name of who built it.
func hostname(t *oci.Task) string {
	if t.Hostname != "" {
		return t.Hostname
	}
	name, err := os.Hostname()
	if err != nil {
		return "localhost"
	}
	return name
}

// networkFiles are the host's own, for a task that Nomad made none for. One that
// has a loopback only gets a hosts file in dir, and every task its name.
func networkFiles(dir string, t *oci.Task) ([]oci.Mount, error) {
	has := func(target string) bool {
		for _, m := range t.Mounts {
			if path.Clean(m.Target) == target {
				return true
			}
		}
		return false
	}
	var out []oci.Mount
	add := func(target string, sources ...string) {
		for _, s := range sources {
			if real, err := filepath.EvalSymlinks(s); err == nil && !has(target) {
				out = append(out, oci.Mount{Source: real, Target: target, ReadOnly: true})
				return
			}
		}
	}
	name := filepath.Join(dir, "hostname")
	if err := writeForAll(name, hostname(t)+"\n"); err != nil {
		return nil, err
	}
	add("/etc/hostname", name)
	switch {
	case t.NetworkNone:
		path := filepath.Join(dir, "hosts")
		if err := writeForAll(path, "127.0.0.1 localhost\n::1 localhost\n"); err != nil {
			return nil, err
		}
		add("/etc/hosts", path)
	case t.NetworkPath == "":
		add("/etc/hosts", "/etc/hosts")
	}
	return out, nil
}

// writeForAll writes a file that every user of the task may read, whatever hostd's umask.
func writeForAll(path, text string) error {
	return errors.Join(os.WriteFile(path, []byte(text), 0o644), os.Chmod(path, 0o644))
}

// openLowPorts lets every user of a network namespace listen on every port.
func openLowPorts(namespace string) error {
	const knob = "/proc/sys/net/ipv4/ip_unprivileged_port_start"
	return oci.InNetwork(namespace, func() error { return os.WriteFile(knob, []byte("0"), 0) })
}
