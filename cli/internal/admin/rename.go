package admin

import (
	"errors"
	"os"
)

// renameNew renames a file, and fails if the new name is taken. link is os.Link.
func renameNew(from, to string, link func(from, to string) error) error {
	if link(from, to) == nil {
		return os.Remove(from)
	}
	// FAT and many network mounts have no hard links. There an empty file claims the
	// name, so that the rename replaces nobody else's.
	claim, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err = claim.Close(); err == nil {
		err = os.Rename(from, to)
	}
	if err != nil {
		return errors.Join(err, os.Remove(to))
	}
	return nil
}
