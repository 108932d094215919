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
)

// service names the Debian package's user and its systemd unit.
const service = "joule-server"

// serviceUser returns the package's user, if the server that is set up is the package's.
func (m *Machine) serviceUser() (uid, gid int, ok bool) {
	u, err := user.Lookup(service)
	if err != nil || m.ConfigPath != DefaultConfig {
		return 0, 0, false
	}
	uid, _ = strconv.Atoi(u.Uid) // numbers on every Unix
	gid, _ = strconv.Atoi(u.Gid)
	return uid, gid, true
}

// handToService gives the package's user the server's data and files, and lets it read the configuration.
func (m *Machine) handToService(config string) error {
	uid, gid, ok := m.serviceUser()
	if !ok {
		return nil
	}
	give := func(path string, _ fs.DirEntry, err error) error { return errors.Join(err, os.Lchown(path, uid, gid)) }
	// The slash makes WalkDir follow a data directory that is a link.
	return errors.Join(filepath.WalkDir(m.DataDir+"/", give), filepath.WalkDir(m.filesDir(), give), os.Chown(config, 0, gid), os.Chmod(config, 0o640))
}

// Start has systemd run the server, now and at every boot. It returns false without the package or
// without systemd.
func (m *Machine) Start(ctx context.Context) (bool, error) {
	_, noSystemd := os.Stat("/run/systemd/system")
	if _, _, packaged := m.serviceUser(); !packaged || noSystemd != nil {
		return false, nil
	}
	if out, err := exec.CommandContext(ctx, "systemctl", "enable", "--now", "--quiet", service).CombinedOutput(); err != nil {
		return false, fmt.Errorf("systemctl enable --now %s: %w: %s", service, err, out)
	}
	return true, nil
}
