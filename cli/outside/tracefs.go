package outside

import (
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// instancePrefix begins the name of a trace instance. %d is the pid of the instance's owner.
const instancePrefix = "joule-outside-%d-"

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

// makeInstance makes a trace instance, whose path is valid while tracefs is open. It first removes
// the instances of killed observers, which would keep their buffers and record until a reboot.
func makeInstance(tracefs *os.File) (string, error) {
	instances := fmt.Sprintf("/proc/self/fd/%d/instances", tracefs.Fd())
	entries, err := os.ReadDir(instances)
	if err != nil {
		return "", err
	}
	for _, entry := range entries {
		if isAbandoned(entry.Name()) {
			// The kernel refuses if an observer in another pid namespace is reading the instance.
			_ = unix.Rmdir(filepath.Join(instances, entry.Name()))
		}
	}
	return os.MkdirTemp(instances, fmt.Sprintf(instancePrefix, os.Getpid()))
}

// isAbandoned reports whether an instance belongs to an observer whose process has ended.
func isAbandoned(name string) bool {
	var pid int
	if _, err := fmt.Sscanf(name, instancePrefix, &pid); err != nil {
		return false
	}
	return unix.Kill(pid, 0) == unix.ESRCH
}
