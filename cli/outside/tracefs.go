package outside

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// instancePrefix begins the name of a trace instance.
const instancePrefix = "joule-outside-"

// openTracefs opens the top directory of tracefs. If tracefs isn't mounted, openTracefs makes
// a mount without a mount point, which the kernel removes when the directory is closed.
func openTracefs() (*os.File, error) {
	for _, root := range []string{"/sys/kernel/tracing", "/sys/kernel/debug/tracing"} {
		if _, err := os.Stat(filepath.Join(root, "instances")); err == nil {
			return os.Open(root)
		}
	}
	config, err := unix.Fsopen("tracefs", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("mount tracefs: %w", err)
	}
	defer func() { _ = unix.Close(config) }()
	if err := unix.FsconfigCreate(config); err != nil {
		return nil, fmt.Errorf("mount tracefs: %w", err)
	}
	mount, err := unix.Fsmount(config, unix.FSMOUNT_CLOEXEC, 0)
	if err != nil {
		return nil, fmt.Errorf("mount tracefs: %w", err)
	}
	return os.NewFile(uintptr(mount), "tracefs"), nil
}

// lockInstances waits until no other observer is starting, and keeps the others waiting until the
// returned directory is closed. A starting observer's instance isn't open yet, so it looks abandoned.
func lockInstances(tracefs *os.File) (*os.File, error) {
	instances, err := os.Open(fmt.Sprintf("/proc/self/fd/%d/instances", tracefs.Fd()))
	if err != nil {
		return nil, err
	}
	if err := unix.Flock(int(instances.Fd()), unix.LOCK_EX); err != nil {
		return nil, errors.Join(err, instances.Close())
	}
	return instances, nil
}

// makeInstance makes a trace instance, whose path is valid while tracefs is open. It first removes
// the instances of killed observers, which would keep their buffers and record until a reboot.
func makeInstance(instances *os.File) (string, error) {
	names, err := instances.Readdirnames(0)
	if err != nil {
		return "", err
	}
	for _, name := range names {
		if strings.HasPrefix(name, instancePrefix) {
			// The kernel refuses while an observer has the instance's pipe open.
			_ = unix.Rmdir(filepath.Join(instances.Name(), name))
		}
	}
	return os.MkdirTemp(instances.Name(), instancePrefix)
}
