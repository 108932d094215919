package container

import (
	"fmt"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// The real-time signals, numbered as in signal(7) and Docker. C libraries reserve the two
// below.
const (
	sigRTMin = 34
	sigRTMax = 64
)

// signalAliases are the signal names that unix.SignalNum doesn't know.
var signalAliases = map[string]unix.Signal{
	"SIGIOT": unix.SIGABRT, "SIGCLD": unix.SIGCHLD, "SIGPOLL": unix.SIGIO, "SIGUNUSED": unix.SIGSYS,
	"SIGRTMIN": sigRTMin, "SIGRTMAX": sigRTMax,
}

// ParseSignal understands every name and number of Linux's signals: "SIGTERM", "term",
// "15", "SIGRTMIN+3". "" is SIGTERM.
func ParseSignal(text string) (unix.Signal, error) {
	name := strings.ToUpper(strings.TrimSpace(text))
	if name == "" {
		return unix.SIGTERM, nil
	}
	if n, err := strconv.Atoi(name); err == nil && n > 0 && n <= sigRTMax {
		return unix.Signal(n), nil
	}
	if !strings.HasPrefix(name, "SIG") {
		name = "SIG" + name
	}
	if sig := unix.SignalNum(name); sig != 0 {
		return sig, nil
	}
	if sig, ok := signalAliases[name]; ok {
		return sig, nil
	}
	for first, from := range map[string]int{"SIGRTMIN+": sigRTMin, "SIGRTMAX-": sigRTMax} {
		if rest, ok := strings.CutPrefix(name, first); ok {
			n, err := strconv.ParseUint(rest, 10, 8)
			if err == nil && n <= sigRTMax-sigRTMin {
				if from == sigRTMax {
					return unix.Signal(from - int(n)), nil
				}
				return unix.Signal(from + int(n)), nil
			}
		}
	}
	return 0, fmt.Errorf("must be a signal such as \"SIGTERM\", \"SIGRTMIN+3\" or a number from 1 to %d (got %q)", sigRTMax, text)
}
