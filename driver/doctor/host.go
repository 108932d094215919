package doctor

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/joulecloud/joule/driver/hostd"
)

// checkHostd looks at hostd's key, its shim, and at hostd itself where it runs.
func checkHostd(ctx context.Context, e *examination) {
	if e.needsConfig("running") {
		return
	}
	checkKey(e)
	shim := e.cfg.Shim
	if shim == "" {
		shim = e.besideUs("joule-shim")
	}
	info, err := e.sys.stat(shim)
	switch {
	case shim == "":
		e.fail("shim", "install joule-shim beside joule, or set shim in "+e.opt.Config, "no joule-shim")
	case err != nil:
		e.fail("shim", "correct shim in "+e.opt.Config, "%v", err)
	case !info.Mode().IsRegular() || info.Mode()&0o111 == 0:
		e.fail("shim", "chmod 0755 "+shim, "%s isn't executable (mode %v)", shim, info.Mode())
	default:
		e.ok("shim", "%s", shim)
	}
	checkRunning(ctx, e)
}

func checkKey(e *examination) {
	path := filepath.Join(e.cfg.DataDir, hostd.KeyFile)
	key, err := hostd.ReadKey(e.sys.path(e.cfg.DataDir))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		e.fail("host key", "joule host key --config "+e.configFile()+"  # creates a key and prints the public key, which enrolment needs", "%s: none yet", path)
	case err != nil:
		advice := "restore it from a backup; a new key must be enrolled again"
		if info, statErr := os.Lstat(e.sys.path(path)); statErr == nil && info.Mode().Perm()&0o077 != 0 {
			advice = "chmod 0600 " + path + "  # anyone who has read it can impersonate this host: if in doubt, create and enrol a new key"
		}
		e.fail("host key", advice, "%s", strings.ReplaceAll(oneLine(err), e.sys.Root, ""))
	default:
		e.ok("host key", "%s: Ed25519, mode 0600, public key %x", path, key.Public())
	}
}
