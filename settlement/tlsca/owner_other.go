//go:build !unix

package tlsca

import (
	"io/fs"
	"os"
)

// copyOwner does nothing: a new file inherits its directory's access rights here.
func copyOwner(*os.File, fs.FileInfo) error { return nil }
