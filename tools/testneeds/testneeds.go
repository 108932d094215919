// Package testneeds skips tests that need more than the machine allows, and keeps root's tests from changing it.
package testneeds

import (
	"errors"
	"fmt"
	"os"
	"sync"
	"testing"

	"golang.org/x/sys/unix"
)

// Root skips the test unless it runs as a machine's real root. A container's root may not mount
// file systems, or create namespaces and cgroups. The package's TestMain must have called Isolate.
func Root(t testing.TB) {
	t.Helper()
	if err := WhyNotRoot(); err != nil {
		t.Skip("needs " + err.Error())
	}
	if !IsIsolated() {
		t.Fatal("this test could change the machine: call testneeds.Isolate in the package's TestMain")
	}
}

// WhyNotRoot names what Root misses, or returns nil.
var WhyNotRoot = sync.OnceValue(func() error {
	if os.Geteuid() != 0 {
		return errors.New("root")
	}
	var caps [2]unix.CapUserData
	if err := unix.Capget(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &caps[0]); err != nil {
		return fmt.Errorf("root's capabilities: %w", err)
	}
	const wanted = 1<<unix.CAP_SYS_ADMIN | 1<<unix.CAP_NET_ADMIN
	if caps[0].Effective&wanted != wanted {
		return errors.New("root with CAP_SYS_ADMIN and CAP_NET_ADMIN")
	}
	// On cgroup v2 this is the hierarchy itself, and on v1 that of the memory controller.
	if unix.Access("/sys/fs/cgroup/cgroup.procs", unix.W_OK) != nil && unix.Access("/sys/fs/cgroup/memory/cgroup.procs", unix.W_OK) != nil {
		return errors.New("root with writable cgroups")
	}
	return nil
})
