package procevent

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// identity names a process to a BPF program: its PID namespace, and its pid there.
//
// The pid that the watcher knows wouldn't do. A program sees the pids of the machine's first
// namespace, so a watcher in any other would get the stamps of an unrelated process.
// No later namespace gets the same inode while the watcher has its pidfd open.
type identity struct {
	dev, inode uint64
	pid        int32
}

// identify returns the identity of the process that the caller knows as pid.
func identify(pid int) (identity, error) {
	var namespace unix.Stat_t
	if err := unix.Stat(fmt.Sprintf("/proc/%d/ns/pid", pid), &namespace); err != nil {
		return identity{}, fmt.Errorf("find the pid namespace of %d: %w", pid, err)
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return identity{}, err
	}
	// This line has the pid in each namespace, and ends with that in the process's own.
	_, rest, _ := strings.Cut(string(status), "\nNSpid:")
	pids, _, _ := strings.Cut(rest, "\n")
	own, err := strconv.ParseInt(pids[strings.LastIndexByte(pids, '\t')+1:], 10, 32)
	if err != nil {
		return identity{}, fmt.Errorf("find the pid of %d in its namespace: %w", pid, err)
	}
	// The helper compares with the kernel's form of a device number, which isn't that of stat.
	const minorBits = 20
	dev := uint64(unix.Major(namespace.Dev))<<minorBits | uint64(unix.Minor(namespace.Dev))
	return identity{dev: dev, inode: namespace.Ino, pid: int32(own)}, nil
}

// loadCurrentPid returns instructions that set r0 to the pid of the current process in id's namespace.
// For a process of another namespace, the helper fails and r0 is 0, which is no process's pid.
func (id identity) loadCurrentPid() []insn {
	return []insn{
		{code: insnLdImm64, dst: 1, imm: int32(uint32(id.dev))},
		{imm: int32(id.dev >> 32)},
		{code: insnLdImm64, dst: 2, imm: int32(uint32(id.inode))},
		{imm: int32(id.inode >> 32)},
		{code: insnMov64Reg, dst: 3, src: 10},
		{code: insnAdd64Imm, dst: 3, imm: -16}, // a struct bpf_pidns_info, on the stack
		{code: insnMov64Imm, dst: 4, imm: 8},   // its size
		{code: insnCall, imm: helperNsPidTgid},
		{code: insnLoad32, dst: 0, src: 10, off: -12}, // its second field, the thread group
	}
}
