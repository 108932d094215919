package linuxnames

import (
	"testing"

	"golang.org/x/sys/unix"
)

func TestSignalsHaveTheKernelsNumbers(t *testing.T) {
	want := map[string]unix.Signal{"SIGIOT": unix.SIGABRT, "SIGCLD": unix.SIGCHLD, "SIGPOLL": unix.SIGIO, "SIGUNUSED": unix.SIGSYS}
	for signal := unix.SIGHUP; signal <= unix.SIGSYS; signal++ {
		want[unix.SignalName(signal)] = signal
	}
	for name, signal := range want {
		if got, err := ParseSignal(name); got != int(signal) || err != nil {
			t.Errorf("%s: got %d, %v, want %d", name, got, err, signal)
		}
	}
}
