// Package machinetest fails a package's tests if they leave the machine changed. It is for
// tests that run real runtimes as root.
package machinetest

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"
)

// watched are the host's files that runtimes or the driver mount into containers, and the
// settings that the driver changes in a task's namespaces.
var watched = []string{
	"/", "/dev", "/etc", "/run", "/tmp", "/usr",
	"/dev/null", "/dev/zero", "/dev/full", "/dev/random", "/dev/urandom", "/dev/tty", "/dev/ptmx", "/dev/shm",
	"/etc/hosts", "/etc/hostname", "/etc/resolv.conf", "/etc/passwd", "/etc/group",
	"/proc/sys/kernel/hostname", "/proc/sys/net/ipv4/ip_unprivileged_port_start", "/proc/sys/net/ipv4/ping_group_range",
	"/proc/sys/net/ipv6/conf/all/disable_ipv6",
}

// Run runs the tests and returns the exit code for TestMain.
func Run(m *testing.M) int {
	changes := watch(watched...)
	code := m.Run()
	for _, change := range changes() {
		fmt.Fprintln(os.Stderr, "FAIL: the machine changed during these tests:", change)
		code = 1
	}
	return code
}

// watch returns a function that lists how the paths have changed since.
func watch(paths ...string) func() []string {
	before := make([]string, len(paths))
	for i, path := range paths {
		before[i] = describe(path)
	}
	return func() (changes []string) {
		for i, path := range paths {
			if now := describe(path); now != before[i] {
				changes = append(changes, fmt.Sprintf("%s was %s and is %s", path, before[i], now))
			}
		}
		return changes
	}
}

// describe returns a kernel setting's value, and any other file's type, mode and owner.
func describe(path string) string {
	if strings.HasPrefix(path, "/proc/sys/") {
		value, _ := os.ReadFile(path) // not every kernel has each
		return fmt.Sprintf("%q", value)
	}
	var st syscall.Stat_t
	if err := syscall.Stat(path, &st); err != nil {
		return err.Error()
	}
	return fmt.Sprintf("mode %o, owner %d:%d, device %d", st.Mode, st.Uid, st.Gid, st.Rdev)
}
