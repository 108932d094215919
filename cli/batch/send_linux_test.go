package batch

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/testkit"
)

// refuseHardLinks gives the calling goroutine the error that FAT and exFAT give.
func refuseHardLinks(t *testing.T) { failSyscall(t, unix.SYS_LINKAT, unix.EPERM) }

// failSyscall makes a system call fail for the calling goroutine. The filter ends with its thread.
func failSyscall(t *testing.T, number uint32, result unix.Errno) {
	runtime.LockOSThread()
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: number, Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ERRNO | uint32(result)},
		{Code: unix.BPF_RET | unix.BPF_K, K: unix.SECCOMP_RET_ALLOW},
	}
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	testkit.NoError(t, unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0))
	_, _, errno := unix.Syscall(unix.SYS_PRCTL, unix.PR_SET_SECCOMP, unix.SECCOMP_MODE_FILTER, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		t.Fatal(errno)
	}
}

func TestR3_AnArchiveIsStoredOnlyOnceItIsOnDisk(t *testing.T) {
	file := t.TempDir() + "/archive"
	failSyscall(t, unix.SYS_FSYNC, unix.EIO)
	if err := localdirs.WriteArchive(file, strings.NewReader("results")); !errors.Is(err, unix.EIO) {
		t.Errorf("got %v, want the disk's error", err)
	}
}

func TestR1_WithoutHardLinksASenderKeepsItsTurn(t *testing.T) {
	s := newSharedDir(t, "1/w=a step=1")
	s.saveOut("log=1")
	isFree := func() bool {
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		end, err := localdirs.Share(s.dir).TakeTurn(ctx, t.Logf)
		if err == nil {
			end()
		}
		return err == nil
	}
	a, task := s.attach(t.TempDir(), func() {
		s.wantCopies(0)
		if isFree() {
			t.Error("another run could save during the send")
		}
		s.edit(s.dir, "step=2") // as a run does that has waited for 10 s
	})
	refuseHardLinks(t)
	testkit.NoError(t, a.start(t.Context()))
	task.has("checkpoint checkpoint/1 checkpoint/1/w=a checkpoint/step=1 out out/log=1")
	if !strings.Contains(a.lastStatus, "files of two saves") {
		t.Errorf("it says %q", a.lastStatus)
	}
	if !isFree() {
		t.Error("the turn outlasts the send")
	}
}
