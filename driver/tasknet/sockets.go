package tasknet

import (
	"errors"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unsafe"

	"golang.org/x/sys/unix"
)

// descriptorsMax bounds the work that a task can cause by opening files or starting processes.
const descriptorsMax = 1 << 16

// Listening returns the TCP ports on which a task's processes listen, in order.
func Listening(pid func() (int, error)) (ports []uint16, _ error) {
	err := eachSocket(pid, func(fd int) {
		if listens, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_ACCEPTCONN); listens == 1 {
			ports = append(ports, addrPort(unix.Getsockname(fd)).Port())
		}
	})
	slices.Sort(ports)
	return slices.Compact(ports), err
}

// ResetOutgoing resets the TCP connections that a frozen task has opened, and returns their number. It leaves
// those that the task has accepted, and those between its own processes. It needs Linux 5.6.
func ResetOutgoing(pid func() (int, error)) (n int, _ error) {
	own, err := Listening(pid)
	if err != nil {
		return 0, err
	}
	err = eachSocket(pid, func(fd int) {
		local, peer := addrPort(unix.Getsockname(fd)), addrPort(unix.Getpeername(fd))
		accepted := slices.Contains(own, local.Port())
		internal := peer.Addr() == local.Addr() && slices.Contains(own, peer.Port())
		if peer.IsValid() && !accepted && !internal && disconnect(fd) {
			n++
		}
	})
	return n, err
}

// disconnect connects a socket to no address. The kernel then sends a reset, and the task reads ECONNRESET.
func disconnect(fd int) bool {
	nowhere := unix.RawSockaddr{Family: unix.AF_UNSPEC}
	_, _, errno := unix.Syscall(unix.SYS_CONNECT, uintptr(fd), uintptr(unsafe.Pointer(&nowhere)), unsafe.Sizeof(nowhere))
	return errno == 0
}

// addrPort converts the result of getsockname or getpeername. It is invalid after an error.
func addrPort(address unix.Sockaddr, _ error) netip.AddrPort {
	switch a := address.(type) {
	case *unix.SockaddrInet4:
		return netip.AddrPortFrom(netip.AddrFrom4(a.Addr), uint16(a.Port))
	case *unix.SockaddrInet6:
		return netip.AddrPortFrom(netip.AddrFrom16(a.Addr).Unmap(), uint16(a.Port))
	}
	return netip.AddrPort{}
}

// eachSocket calls visit with a duplicate of each TCP socket of a process and its descendants.
func eachSocket(pid func() (int, error), visit func(fd int)) error {
	first, err := pid()
	if err != nil {
		return err
	}
	budget := descriptorsMax
	for queue := []int{first}; len(queue) > 0 && budget > 0; queue = queue[1:] {
		seen, err := visitProcess(queue[0], budget, visit)
		if err != nil && !errors.Is(err, os.ErrNotExist) && !errors.Is(err, unix.ESRCH) {
			return err
		}
		budget -= seen + 1
		queue = append(queue, children(queue[0])...)
	}
	return nil
}

func visitProcess(pid, most int, visit func(fd int)) (seen int, _ error) {
	process, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return 0, err
	}
	defer func() { _ = unix.Close(process) }()
	dir, err := os.Open(fmt.Sprintf("/proc/%d/fd", pid))
	if err != nil {
		return 0, err
	}
	defer func() { _ = dir.Close() }()
	names, _ := dir.Readdirnames(most) // a process that has ended has none
	for _, name := range names {
		target, _ := os.Readlink(filepath.Join(dir.Name(), name))
		if !strings.HasPrefix(target, "socket:") {
			continue
		}
		number, _ := strconv.Atoi(name)
		fd, err := unix.PidfdGetfd(process, number, 0)
		if errors.Is(err, unix.EBADF) { // it was just closed
			continue
		}
		if err != nil {
			return len(names), err
		}
		if protocol, _ := unix.GetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_PROTOCOL); protocol == unix.IPPROTO_TCP || protocol == unix.IPPROTO_MPTCP {
			visit(fd)
		}
		_ = unix.Close(fd)
	}
	return len(names), nil
}

func children(pid int) (pids []int) {
	files, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/children", pid)) // the pattern is valid
	for _, file := range files {
		text, _ := os.ReadFile(file) // the thread may have ended
		for word := range strings.FieldsSeq(string(text)) {
			if child, err := strconv.Atoi(word); err == nil {
				pids = append(pids, child)
			}
		}
	}
	return pids
}
