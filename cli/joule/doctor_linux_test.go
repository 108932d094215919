package main

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/internal/testkit"
)

func TestDoctorLeavesTheParentCgroupAsItWas(t *testing.T) {
	for _, existed := range []bool{false, true} {
		root := t.TempDir()
		testkit.WriteFile(t, filepath.Join(root, "cgroup.controllers"), "cpu memory pids")
		parent := filepath.Join(root, cgroup.Parent)
		if existed {
			testkit.NoError(t, os.Mkdir(parent, 0o755))
		}

		restore := rememberCgroups(root)
		testkit.NoError(t, os.MkdirAll(parent, 0o755)) // as the examination does
		restore()

		_, err := os.Stat(parent)
		if exists := err == nil; exists != existed {
			t.Errorf("the parent exists: got %t, want %t", exists, existed)
		}
	}
}
