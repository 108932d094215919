package serversetup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
)

// The Debian package's systemd units. Each has a user of the same name.
const (
	service        = "joule-server"
	nomadService   = "joule-nomad"
	gatewayService = "joule-gateway"
)

// serviceUser returns a user of the package, if the server that is set up is the package's.
func (m *Machine) serviceUser(name string) (uid, gid int, ok bool) {
	u, err := user.Lookup(name)
	if err != nil || m.ConfigPath != DefaultConfig {
		return 0, 0, false
	}
	uid, _ = strconv.Atoi(u.Uid) // numbers on every Unix
	gid, _ = strconv.Atoi(u.Gid)
	return uid, gid, true
}

// handToService gives the package's user the server's data and files, and lets it read the configuration.
func (m *Machine) handToService(config string) error {
	uid, gid, ok := m.serviceUser(service)
	if !ok {
		return nil
	}
	// The slash makes WalkDir follow a data directory that is a link.
	return errors.Join(chownAll(m.DataDir+"/", uid, gid), chownAll(m.filesDir(), uid, gid), os.Chown(config, 0, gid), os.Chmod(config, 0o640))
}

func chownAll(dir string, uid, gid int) error {
	return filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error { return errors.Join(err, os.Lchown(path, uid, gid)) })
}

// writeDir creates a directory with files that only a service's user can read. A failed setup removes it.
func (m *Machine) writeDir(dir, owner string, files map[string][]byte) error {
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	m.made = append(m.made, dir)
	for name, content := range files {
		if err := writeNew(filepath.Join(dir, name), content); err != nil {
			return err
		}
	}
	uid, gid, ok := m.serviceUser(owner)
	if !ok {
		return nil
	}
	return chownAll(dir, uid, gid)
}

func (m *Machine) removeMade() (err error) {
	for _, path := range m.made {
		err = errors.Join(err, os.RemoveAll(path))
	}
	return err
}

// Supervised reports whether Start can start the server: it is the package's, and systemd runs.
func (m *Machine) Supervised() bool {
	_, noSystemd := os.Stat("/run/systemd/system")
	_, _, packaged := m.serviceUser(service)
	return packaged && noSystemd == nil
}

// Start has systemd run the server, with its Nomad server and gateway, now and at every boot. It returns
// false without the package or without systemd.
func (m *Machine) Start(ctx context.Context) (bool, error) {
	units := []string{service}
	if m.RunsNomad {
		units = append(units, nomadService)
	}
	if m.RunsGateway {
		units = append(units, gatewayService)
	}
	return m.enable(ctx, units...)
}

func (m *Machine) enable(ctx context.Context, units ...string) (bool, error) {
	if !m.Supervised() {
		return false, nil
	}
	out, err := exec.CommandContext(ctx, "systemctl", append([]string{"enable", "--now", "--quiet"}, units...)...).CombinedOutput()
	if err != nil {
		return false, fmt.Errorf("systemctl enable --now %s: %w: %s", strings.Join(units, " "), err, out)
	}
	return true, nil
}

// Restart has systemd restart the settlement server. It returns false without the package or without systemd.
func (m *Machine) Restart(ctx context.Context) (bool, error) {
	if !m.Supervised() {
		return false, nil
	}
	out, err := exec.CommandContext(ctx, "systemctl", "restart", service).CombinedOutput()
	if err != nil {
		return false, fmt.Errorf("systemctl restart %s: %w: %s", service, err, out)
	}
	return true, nil
}
