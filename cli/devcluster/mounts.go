package devcluster

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/joulecloud/joule/driver/container"
)

// removeMounts removes what the hosts of the cluster in dir have mounted, there and elsewhere on the
// machine. Their processes must have ended.
func removeMounts(dir string) error {
	var errs []error
	// A hostd that was killed leaves its tasks' roots. Every hostd leaves the directory that they were in.
	dataDirs, _ := filepath.Glob(filepath.Join(dir, "*", "hostd"))
	for _, dataDir := range dataDirs {
		config := container.Config{DataDir: dataDir}
		errs = append(errs, removeMountPoints(config.RunDir()))
	}
	// Nomad leaves a group's network namespace if its client is killed, and version 1.6 also if the namespace is busy.
	allocations, _ := filepath.Glob(filepath.Join(dir, "*", "nomad", "alloc", "*"))
	for _, allocation := range allocations {
		errs = append(errs, removeMountPoints(filepath.Join("/run/netns", filepath.Base(allocation))))
	}
	errs = append(errs, unmountBelow(dir))
	return errors.Join(errs...)
}

// removeMountPoints unmounts everything at or below path, and then removes path.
func removeMountPoints(path string) error {
	if _, err := os.Lstat(path); errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission) {
		return nil // a cluster without root makes none
	}
	if err := errors.Join(unmountBelow(path), unmount(path)); err != nil {
		return err // os.RemoveAll would delete the files that are mounted there
	}
	return os.RemoveAll(path)
}

// unmount detaches the mount at path, if there is one. Another process may be removing it too.
func unmount(path string) error {
	err := syscall.Unmount(path, syscall.MNT_DETACH)
	if err != nil && !errors.Is(err, syscall.EINVAL) && !errors.Is(err, syscall.ENOENT) {
		return fmt.Errorf("unmount %s: %w", path, err)
	}
	return nil
}
