package e2e

import (
	"fmt"
	"log"
	"os"
	"os/exec"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// launchVariable makes the test binary replace itself with the named program, after hideNetworkChanges.
const launchVariable = "JOULE_E2E_LAUNCH"

// An init function runs on the main thread, which has the signal that ends the program with its parent.
func init() {
	program := os.Getenv(launchVariable)
	if program == "" {
		return
	}
	if err := hideNetworkChanges(); err != nil {
		log.Fatal(err)
	}
	log.Fatal(unix.Exec(program, append([]string{program}, os.Args[1:]...), os.Environ()))
}

// hideNetworkChanges denies routing sockets to this thread and its children. With one, Chromium
// aborts its requests with ERR_NETWORK_CHANGED whenever any interface of the machine changes.
// Without one, it assumes that it is online.
func hideNetworkChanges() error {
	const (
		load, equals, answer     = unix.BPF_LD | unix.BPF_W | unix.BPF_ABS, unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, unix.BPF_RET | unix.BPF_K
		number, domain, protocol = 0, 16, 32 // offsets in struct seccomp_data
	)
	filter := []unix.SockFilter{
		{Code: load, K: number}, {Code: equals, K: unix.SYS_SOCKET, Jf: 5},
		{Code: load, K: domain}, {Code: equals, K: unix.AF_NETLINK, Jf: 3},
		{Code: load, K: protocol}, {Code: equals, K: unix.NETLINK_ROUTE, Jf: 1},
		{Code: answer, K: unix.SECCOMP_RET_ERRNO | uint32(unix.EAFNOSUPPORT)},
		{Code: answer, K: unix.SECCOMP_RET_ALLOW},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	_, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return fmt.Errorf("install a seccomp filter: %w", errno)
	}
	return nil
}

func TestLaunchedProgramSeesNoInterfaces(t *testing.T) {
	ip, err := exec.LookPath("ip")
	if err != nil {
		t.Skip("needs ip: apt-get install iproute2")
	}
	self, err := os.Executable()
	succeed(t, err)
	cmd := exec.CommandContext(t.Context(), self, "link")
	cmd.Env = []string{launchVariable + "=" + ip}
	out, err := cmd.CombinedOutput()
	if err == nil || !strings.Contains(string(out), "Address family not supported") {
		t.Errorf("ip link: %v\n%s", err, out)
	}
}
