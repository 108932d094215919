package batchinit

import (
	"fmt"
	"os"
	"os/signal"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/testkit"
)

// With this variable, the main thread can take no signal, while Go's other threads live on.
func init() {
	switch os.Getenv("JOULE_TEST_MAIN_THREAD") {
	case "ends":
		_, _, _ = unix.RawSyscall(unix.SYS_EXIT, 0, 0, 0)
	case "vforks":
		signal.Ignore(unix.SIGCHLD) // its handler's thread would take the SIGSTOP too
		_, _, _ = unix.RawSyscall6(unix.SYS_CLONE, unix.CLONE_VFORK|uintptr(unix.SIGCHLD), 0, 0, 0, 0, 0)
		for {
			_, _, _ = unix.RawSyscall6(unix.SYS_PPOLL, 0, 0, 0, 0, 0, 0)
		}
	}
}

func TestR1_APauseStopsEveryThread(t *testing.T) {
	for mainThread, isReady := range map[string]func(state rune, children int) bool{
		"ends":   func(state rune, _ int) bool { return state == 'Z' },
		"vforks": func(state rune, children int) bool { return state == 'D' && children == 1 },
	} {
		t.Run(mainThread, func(t *testing.T) {
			r := newRig(t)
			// If the main thread had a pending signal from Go, the kernel would give SIGSTOP to another thread.
			r.start(fmt.Sprintf("GODEBUG=asyncpreemptoff=1 JOULE_TEST_MAIN_THREAD=%s %q & echo $! >pid", mainThread, testkit.Must(os.Executable())))
			var pid int
			testkit.Must(fmt.Sscan(string(testkit.Must(os.ReadFile(r.Root+"/pid"))), &pid))
			dir := fmt.Sprint("/proc/", pid)
			for state := 'R'; !isReady(state, len(descendants(pid))); state, _ = readStat(dir) {
				if state == 'X' {
					t.Fatal("the program has ended")
				}
				<-time.After(time.Millisecond)
			}
			states := func() (all string) {
				for _, thread := range testkit.Must(filepath.Glob(dir + "/task/*")) {
					state, _ := readStat(thread)
					all += string(state)
				}
				return all
			}
			pause := r.pause()
			if got := states(); strings.ContainsAny(got, "RS") || !strings.Contains(got, "T") {
				t.Errorf("in the pause, the threads' states are %s", got)
			}
			pause.resume()
			if got := states(); strings.Contains(got, "T") {
				t.Errorf("after the pause, the threads' states are %s", got)
			}
		})
	}
}
