package linuxnames

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// The real-time signals, numbered as in signal(7) and Docker. C libraries reserve the two
// below.
const (
	sigRTMin = 34
	sigRTMax = 64
)

// signals are the standard signals, from number 1 on. They are listed here since servers may run on other systems.
var signals = strings.Fields(`SIGHUP SIGINT SIGQUIT SIGILL SIGTRAP SIGABRT SIGBUS SIGFPE SIGKILL SIGUSR1 SIGSEGV SIGUSR2 SIGPIPE SIGALRM SIGTERM
	SIGSTKFLT SIGCHLD SIGCONT SIGSTOP SIGTSTP SIGTTIN SIGTTOU SIGURG SIGXCPU SIGXFSZ SIGVTALRM SIGPROF SIGWINCH SIGIO SIGPWR SIGSYS`)

var signalAliases = map[string]int{"SIGIOT": 6, "SIGCLD": 17, "SIGPOLL": 29, "SIGUNUSED": 31, "SIGRTMIN": sigRTMin, "SIGRTMAX": sigRTMax}

// ParseSignal understands every name and number of Linux's signals: "SIGTERM", "term",
// "15", "SIGRTMIN+3". "" is SIGTERM.
func ParseSignal(text string) (int, error) {
	name := cmp.Or(strings.ToUpper(strings.TrimSpace(text)), "SIGTERM")
	if n, err := strconv.Atoi(name); err == nil && n > 0 && n <= sigRTMax {
		return n, nil
	}
	if !strings.HasPrefix(name, "SIG") {
		name = "SIG" + name
	}
	if i := slices.Index(signals, name); i >= 0 {
		return i + 1, nil
	}
	if sig, ok := signalAliases[name]; ok {
		return sig, nil
	}
	for first, from := range map[string]int{"SIGRTMIN+": sigRTMin, "SIGRTMAX-": sigRTMax} {
		if rest, ok := strings.CutPrefix(name, first); ok {
			n, err := strconv.ParseUint(rest, 10, 8)
			if err == nil && n <= sigRTMax-sigRTMin {
				if from == sigRTMax {
					return from - int(n), nil
				}
				return from + int(n), nil
			}
		}
	}
	return 0, fmt.Errorf("must be a signal such as \"SIGTERM\", \"SIGRTMIN+3\" or a number from 1 to %d (got %q)", sigRTMax, text)
}
