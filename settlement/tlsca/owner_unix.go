//go:build unix

package tlsca

import (
	"io/fs"
	"os"
	"syscall"
)

// copyOwner gives a file the owner of another, if this process is root.
func copyOwner(to *os.File, from fs.FileInfo) error {
	owner, ok := from.Sys().(*syscall.Stat_t)
	if !ok || os.Geteuid() != 0 {
		return nil
	}
	return to.Chown(int(owner.Uid), int(owner.Gid))
}
