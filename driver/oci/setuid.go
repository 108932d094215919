package oci

import (
	"maps"
	"slices"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// modeArgument has the position of the mode in each system call that sets a file's mode.
var modeArgument = map[string]uint{
	"chmod": 1, "fchmod": 1, "fchmodat": 2, "fchmodat2": 2, "creat": 1, "mknod": 1, "mknodat": 2, "open": 2, "openat": 3,
}

// flagsArgument has the position of the flags in the calls whose mode counts only if they create a file.
var flagsArgument = map[string]uint{"open": 1, "openat": 2}

// forbidSetUID keeps a task from making a file set-user-ID or set-group-ID, and from giving it
// capabilities. The profile's default action then applies, which is EPERM.
func forbidSetUID(s *specs.Spec) {
	isSetFCap := func(name string) bool { return name == "CAP_SETFCAP" }
	caps := slices.DeleteFunc(slices.Clone(s.Process.Capabilities.Bounding), isSetFCap)
	s.Process.Capabilities = &specs.LinuxCapabilities{Bounding: caps, Effective: caps, Permitted: caps}
	profile := s.Linux.Seccomp
	if profile == nil {
		return
	}
	var rules []specs.LinuxSyscall
	for _, rule := range profile.Syscalls {
		rule.Names = slices.DeleteFunc(slices.Clone(rule.Names), func(name string) bool {
			_, setsMode := modeArgument[name]
			return setsMode || name == "openat2"
		})
		if len(rule.Names) > 0 {
			rules = append(rules, rule)
		}
	}
	allowWithout := func(name string, argument uint, bits uint64) {
		none := specs.LinuxSeccompArg{Index: argument, Value: bits, ValueTwo: 0, Op: specs.OpMaskedEqual}
		rules = append(rules, specs.LinuxSyscall{Names: []string{name}, Action: specs.ActAllow, Args: []specs.LinuxSeccompArg{none}})
	}
	for _, name := range slices.Sorted(maps.Keys(modeArgument)) {
		allowWithout(name, modeArgument[name], unix.S_ISUID|unix.S_ISGID)
		if flags, ok := flagsArgument[name]; ok {
			allowWithout(name, flags, unix.O_CREAT|unix.O_TMPFILE&^unix.O_DIRECTORY)
		}
	}
	// A filter can't read openat2's mode. Programs fall back to openat on ENOSYS.
	profile.Syscalls = append(rules, specs.LinuxSyscall{Names: []string{"openat2"}, Action: specs.ActErrno, ErrnoRet: new(uint(unix.ENOSYS))})
}
