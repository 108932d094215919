package nofollow

import (
	"fmt"

	"golang.org/x/sys/unix"
)

// stNoSymfollow is ST_NOSYMFOLLOW, a flag of statfs(2).
const stNoSymfollow = 0x2000

// IsProtected reports whether the kernel follows no symbolic link on the mount that has path.
func IsProtected(path string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(path, &fs) == nil && fs.Flags&stNoSymfollow != 0
}

// Protect makes the kernel follow no link and open no device on the mount at dir, and on those below it.
// It needs Linux 5.14.
func Protect(dir string) error {
	attr := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_NOSYMFOLLOW | unix.MOUNT_ATTR_NODEV | unix.MOUNT_ATTR_NOSUID}
	if err := unix.MountSetattr(unix.AT_FDCWD, dir, unix.AT_RECURSIVE, attr); err != nil {
		return fmt.Errorf("set nosymfollow on %s: %w", dir, err)
	}
	return nil
}
