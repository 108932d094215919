//go:build !linux

package pagecache

import "os"

// drop does nothing: servers and hosts run on Linux, and other systems only run the demo's.
func drop(*os.File) error { return nil }
