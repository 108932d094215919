// Package linuxnames reads the names by which a job refers to Linux's capabilities, resource limits, signals and
// directories. They are the same on every host. The package is small, since joule-shim links it.
package linuxnames

import (
	"fmt"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"
)

// DefaultCapabilities are those that Nomad grants a task by default.
var DefaultCapabilities = []string{
	"CAP_AUDIT_WRITE", "CAP_CHOWN", "CAP_DAC_OVERRIDE", "CAP_FOWNER", "CAP_FSETID", "CAP_KILL", "CAP_MKNOD",
	"CAP_NET_BIND_SERVICE", "CAP_SETFCAP", "CAP_SETGID", "CAP_SETPCAP", "CAP_SETUID", "CAP_SYS_CHROOT",
}

// knownCapabilities are the kernel's.
var knownCapabilities = append([]string{
	"CAP_AUDIT_CONTROL", "CAP_AUDIT_READ", "CAP_BLOCK_SUSPEND", "CAP_BPF", "CAP_CHECKPOINT_RESTORE", "CAP_DAC_READ_SEARCH",
	"CAP_IPC_LOCK", "CAP_IPC_OWNER", "CAP_LEASE", "CAP_LINUX_IMMUTABLE", "CAP_MAC_ADMIN", "CAP_MAC_OVERRIDE", "CAP_NET_ADMIN",
	"CAP_NET_BROADCAST", "CAP_NET_RAW", "CAP_PERFMON", "CAP_SYSLOG", "CAP_SYS_ADMIN", "CAP_SYS_BOOT", "CAP_SYS_MODULE",
	"CAP_SYS_NICE", "CAP_SYS_PACCT", "CAP_SYS_PTRACE", "CAP_SYS_RAWIO", "CAP_SYS_RESOURCE", "CAP_SYS_TIME",
	"CAP_SYS_TTY_CONFIG", "CAP_WAKE_ALARM",
}, DefaultCapabilities...)

// Capability is the kernel's name of a capability, however it was written:
// "net_raw", "CAP_NET_RAW".
func Capability(name string) (string, error) {
	c := strings.ToUpper(name)
	if !strings.HasPrefix(c, "CAP_") {
		c = "CAP_" + c
	}
	if !slices.Contains(knownCapabilities, c) {
		return "", fmt.Errorf("not a capability (got %q): write a name from capabilities(7), such as \"net_raw\"", name)
	}
	return c, nil
}

// ulimitNames are the resource limits of Linux that a task can set.
var ulimitNames = []string{"core", "cpu", "data", "fsize", "locks", "memlock", "msgqueue", "nice", "nofile", "nproc", "rss", "rtprio", "rttime", "sigpending", "stack"}

// ParseUlimit reads "soft" or "soft:hard". No limit is math.MaxUint64.
func ParseUlimit(name, text string) (soft, hard uint64, _ error) {
	if !slices.Contains(ulimitNames, name) {
		return 0, 0, fmt.Errorf("ulimit: must name one of %s (got %.64q)", strings.Join(ulimitNames, ", "), name)
	}
	softText, hardText, hasBoth := strings.Cut(text, ":")
	if !hasBoth {
		hardText = softText
	}
	soft, softErr := parseLimit(softText)
	hard, hardErr := parseLimit(hardText)
	if softErr != nil || hardErr != nil || soft > hard {
		return 0, 0, fmt.Errorf(`ulimit.%s: must be "soft" or "soft:hard", each a number or -1, and soft at most hard (got %.64q)`, name, text)
	}
	return soft, hard, nil
}

func parseLimit(text string) (uint64, error) {
	if text == "unlimited" || text == "-1" {
		return math.MaxUint64, nil
	}
	return strconv.ParseUint(text, 10, 63)
}

// IsSystemPath reports whether a mount there would cover what every task needs.
func IsSystemPath(target string) bool {
	target = path.Clean(target)
	return slices.Contains([]string{"/", "/dev", "/proc", "/sys"}, target) || strings.HasPrefix(target, "/proc/") || strings.HasPrefix(target, "/sys/")
}
