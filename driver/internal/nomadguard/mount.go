package nomadguard

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/nofollow"
	"github.com/joulecloud/joule/driver/unmount"
)

// protect makes the allocations' directory a mount on which the kernel follows no link. That includes the
// secrets of running tasks. The tasks have mounts of their own, which don't change.
func protect(allocDir string) error {
	mounted, err := unmount.List(allocDir)
	if err != nil {
		return err
	}
	if !slices.Contains(mounted, allocDir) {
		if err := bindOntoItself(allocDir, mounted); err != nil {
			return fmt.Errorf("mount %s onto itself: %w", allocDir, err)
		}
	}
	return nofollow.Protect(allocDir)
}

// bindOntoItself covers a directory with a copy of itself and of the mounts below it. It then unmounts the
// covered originals, since Nomad couldn't remove a directory that one of them is mounted on.
func bindOntoItself(dir string, below []string) error {
	covered, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer func() { _ = covered.Close() }()
	tree, err := unix.OpenTree(unix.AT_FDCWD, dir, unix.OPEN_TREE_CLONE|unix.OPEN_TREE_CLOEXEC|unix.AT_RECURSIVE)
	if err != nil {
		return err
	}
	defer func() { _ = unix.Close(tree) }()
	// Otherwise, unmounting an original would unmount its copy too.
	private := &unix.MountAttr{Propagation: unix.MS_PRIVATE}
	if err := unix.MountSetattr(tree, "", unix.AT_EMPTY_PATH|unix.AT_RECURSIVE, private); err != nil {
		return err
	}
	if err := unix.MoveMount(tree, "", unix.AT_FDCWD, dir, unix.MOVE_MOUNT_F_EMPTY_PATH); err != nil {
		return err
	}
	var errs []error
	for _, point := range slices.Backward(below) {
		original := fmt.Sprintf("/proc/self/fd/%d%s", covered.Fd(), strings.TrimPrefix(point, dir))
		errs = append(errs, unix.Unmount(original, unix.MNT_DETACH|unix.UMOUNT_NOFOLLOW))
	}
	return errors.Join(errs...)
}
