//go:build !unix

package journal

import (
	"errors"
	"os"
)

// lockFile fails: here a journal can be read, as an audit does, but not written.
func lockFile(*os.File) error { return errors.ErrUnsupported }
