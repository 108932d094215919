package container

import (
	"errors"
	"os"
	"path"
	"path/filepath"

	"github.com/joulecloud/joule/driver/oci"
)

// hostname returns the name for /etc/hostname and $HOSTNAME. As in Docker both are set, or
// an image would show the name of the machine that built it.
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

// networkFiles returns mounts for /etc/hostname and /etc/hosts, unless Nomad has provided
// them. A task on the host's network gets the host's hosts file; a task with only a
// loopback gets one written to dir.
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
	if err := writeWorldReadable(name, hostname(t)+"\n"); err != nil {
		return nil, err
	}
	add("/etc/hostname", name)
	switch {
	case t.NetworkNone:
		path := filepath.Join(dir, "hosts")
		if err := writeWorldReadable(path, "127.0.0.1 localhost\n::1 localhost\n"); err != nil {
			return nil, err
		}
		add("/etc/hosts", path)
	case t.NetworkPath == "":
		add("/etc/hosts", "/etc/hosts")
	}
	return out, nil
}

// writeWorldReadable writes a file that every user of the task may read, whatever hostd's umask.
func writeWorldReadable(path, text string) error {
	return errors.Join(os.WriteFile(path, []byte(text), 0o644), os.Chmod(path, 0o644))
}

// openLowPorts lets every user of a network namespace listen on every port.
func openLowPorts(namespace string) error {
	const knob = "/proc/sys/net/ipv4/ip_unprivileged_port_start"
	return oci.InNetwork(namespace, func() error { return os.WriteFile(knob, []byte("0"), 0) })
}
