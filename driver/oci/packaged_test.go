package oci

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestRuncMeansThePackagesIfThatRuns(t *testing.T) {
	write := func(script string) string {
		path := filepath.Join(t.TempDir(), "runc")
		testkit.NoError(t, os.WriteFile(path, []byte("#!/bin/sh\n"+script+"\n"), 0o755))
		return path
	}
	debians, ours := write("echo runc version 1.1.5"), write("echo runc version 1.6.1")
	t.Setenv("PATH", filepath.Dir(debians))
	defer func(path string) { packagedRunc = path }(packagedRunc)
	for _, tt := range []struct{ why, name, packaged, want string }{
		{"by default", "runc", ours, ours},
		{"a path is taken as it is", debians, ours, debians},
		{"without the package", "runc", "/nowhere/runc", debians},
		{"without its libraries", "runc", write("exit 127"), debians},
	} {
		packagedRunc = tt.packaged
		if got := FindRuntime(t.Context(), tt.name, nil); got.Path != tt.want || got.Name != "runc" || got.Err != nil {
			t.Errorf("%s: got %+v, want %s", tt.why, got, tt.want)
		}
	}
}
