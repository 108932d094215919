package oci

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"testing"
)

func TestRuntimeNeverGetsTheHostsNull(t *testing.T) {
	dir, ctx := t.TempDir(), t.Context()
	path := filepath.Join(dir, "runtime")
	const script = `#!/bin/sh
for fd in 0 1 2; do
	[ /proc/$$/fd/$fd -ef /dev/null ] && echo "stream $fd of $*" >>"$0.got"
done
[ "$1" = --version ] && echo "runtime version 1" || echo {}
`
	if err := os.WriteFile(path, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	r := NewRunc(path, dir)
	cmd, err := r.ExecCommand("c", ExecOptions{Args: []string{"true"}, Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	_, err = r.State(ctx, "c")
	if err := errors.Join(err, FindRuntime(ctx, path, nil).Err, r.Create(ctx, CreateOptions{ID: "c", Bundle: dir}), r.Start(ctx, "c"),
		cmd.Start(), cmd.Wait(), r.Kill(ctx, "c", 9), r.Delete(ctx, "c", false)); err != nil {
		t.Fatal(err)
	}
	if got, _ := os.ReadFile(path + ".got"); len(got) > 0 {
		t.Errorf("the host's /dev/null was:\n%s", got)
	}
}

func TestNullStreams(t *testing.T) {
	for _, dir := range []string{t.TempDir(), filepath.Join(t.TempDir(), "takes no device")} {
		in, out, err := nullStreams(dir)
		if err != nil {
			t.Fatal(err)
		}
		got, readErr := io.ReadAll(in)
		_, writeErr := out.Write(make([]byte, 1<<20))
		if left, _ := os.ReadDir(dir); len(got)+len(left) > 0 || readErr != nil || writeErr != nil {
			t.Errorf("%s: read %q, %v; write: %v; left %v", dir, got, readErr, writeErr, left)
		}
		_, _ = in.Close(), out.Close()
	}
}
