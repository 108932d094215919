//go:build unix

package dirlock

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestAChildBeforeItsExecKeepsNoReleasedLock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	lock := func() *os.File {
		file := testkit.Must(os.Create(path))
		testkit.NoError(t, syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB))
		return file
	}
	first := lock()
	inChild := testkit.Must(syscall.Dup(int(first.Fd()))) // as after a fork
	defer func() { testkit.NoError(t, syscall.Close(inChild)) }()
	testkit.NoError(t, Release(first))
	testkit.NoError(t, Release(lock()))
}
