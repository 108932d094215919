package hostd

import (
	"errors"
	"fmt"
	"io/fs"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/internal/startcode"
)

type registryAnswer int

func (registryAnswer) Error() string         { return "no" }
func (a registryAnswer) RegistryStatus() int { return int(a) }

type otherPlatform struct{ error }

func (otherPlatform) OtherPlatform() bool { return true }

func TestWhoseFaultAFailedStartIs(t *testing.T) {
	for name, c := range map[string]struct {
		cause    error
		authFile string
		want     startcode.Code
	}{
		"no such tag":             {registryAnswer(404), "/etc/auth.json", startcode.BadJob},
		"no such repository":      {registryAnswer(401), "", startcode.BadJob},
		"the supplier's login":    {registryAnswer(401), "/etc/auth.json", ""},
		"a blocked address":       {registryAnswer(403), "", ""},
		"an unreachable registry": {errors.New("connection refused"), "", ""},
		"another architecture":    {otherPlatform{errors.New("it is for arm64")}, "", startcode.Unsuited},
		"no such command":         {&shim.StartError{Message: `exec: "x": executable file not found in $PATH`}, "", startcode.BadJob},
		"a runtime that fails":    {&shim.StartError{Message: "exit status 1"}, "", ""},
		"a full disk":             {&fs.PathError{Op: "write", Path: "/data/tasks/x", Err: unix.ENOSPC}, "", startcode.HostFailed},
		"an immutable cache":      {&fs.PathError{Op: "mkdir", Path: "/cache/tmp/x", Err: unix.EPERM}, "", startcode.HostFailed},
		"a file of the image":     {&fs.PathError{Op: "mknod", Path: "dev/x", Err: unix.EPERM}, "", ""},
		"a name that is too long": {&fs.PathError{Op: "open", Path: "/cache/tmp/x", Err: unix.ENAMETOOLONG}, "", ""},
	} {
		cfg := &Config{DataDir: "/data"}
		cfg.Images.CacheDir, cfg.Images.AuthFile = "/cache", c.authFile
		if got := cfg.startCodeOf(fmt.Errorf("image: %w", c.cause)); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
