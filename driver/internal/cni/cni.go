// Package cni finds the plugins with which Nomad makes a group's bridge network, and releases a network that Nomad has left.
package cni

import (
	"os"
	"path/filepath"
)

// Find returns the plugins' directory, and the names of those that it lacks. Nomad itself checks none before a task
// starts. root is put before every path, and is "" except in tests.
func Find(root string) (dir string, missing []string) {
	dir = "/opt/cni/bin"
	if _, err := os.Stat(root + dir + "/bridge"); err != nil {
		dir = "/usr/lib/cni"
	}
	for _, name := range []string{"bridge", "firewall", "host-local", "loopback", "portmap"} {
		if _, err := os.Stat(filepath.Join(root, dir, name)); err != nil {
			missing = append(missing, name)
		}
	}
	return dir, missing
}
