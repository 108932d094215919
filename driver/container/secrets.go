package container

import (
	"errors"
	"fmt"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/nofollow"
)

// secretsFiles is how many files a task may have in its /secrets.
const secretsFiles = 4096

// limitSecrets bounds the files in a task's secrets, a tmpfs of Nomad's that stays
// until the allocation is collected: each takes a KiB of the kernel's memory, an
// empty one nothing of the tmpfs's size.
func limitSecrets(dir string) error {
	var s unix.Statfs_t
	if err := unix.Statfs(dir, &s); errors.Is(err, unix.ENOENT) {
		return nil
	} else if err != nil {
		return fmt.Errorf("secrets_dir: look at %q: %w", dir, err)
	}
	var own, above unix.Stat_t
	if err := errors.Join(unix.Stat(dir, &own), unix.Stat(filepath.Dir(dir), &above)); err != nil {
		return fmt.Errorf("secrets_dir: look at %q: %w", dir, err)
	}
	if s.Type != unix.TMPFS_MAGIC || own.Dev == above.Dev || s.Files > 0 && s.Files <= secretsFiles {
		return nil
	}
	keep := uintptr(s.Flags) & (unix.MS_RDONLY | unix.MS_NOSUID | unix.MS_NODEV | unix.MS_NOEXEC | unix.MS_NOATIME)
	if err := unix.Mount("", dir, "", unix.MS_REMOUNT|keep, fmt.Sprintf("nr_inodes=%d", secretsFiles)); err != nil {
		return fmt.Errorf("secrets_dir: limit the files in %q: %w", dir, err)
	}
	return nil
}

// protectSecrets gives a task's secrets the protection of its allocation's directory, which a new tmpfs doesn't
// inherit. No link can be there yet, since only this task gets that tmpfs.
func protectSecrets(req *hostapi.StartRequest) error {
	if req.SecretsDir == "" || !nofollow.IsProtected(req.AllocDir) || nofollow.IsProtected(req.SecretsDir) {
		return nil
	}
	if err := nofollow.Protect(req.SecretsDir); err != nil {
		return fmt.Errorf("secrets_dir: %w", err)
	}
	return nil
}
