package admin

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestRenameNew(t *testing.T) {
	for name, link := range map[string]func(string, string) error{
		"with hard links":    os.Link,
		"without hard links": func(string, string) error { return syscall.EPERM },
	} {
		dir := t.TempDir()
		from, to := filepath.Join(dir, "tmp"), filepath.Join(dir, "backup")
		if err := errors.Join(os.WriteFile(from, []byte("first"), 0o600), renameNew(from, to, link), os.WriteFile(from, []byte("second"), 0o600)); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		err := renameNew(from, to, link)
		if got, _ := os.ReadFile(to); !errors.Is(err, os.ErrExist) || string(got) != "first" {
			t.Errorf("%s, onto a taken name: got %q, %v", name, got, err)
		}
	}
}
