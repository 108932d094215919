package frame

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
)

// CanAsk reports whether a person is there to answer questions.
func (in *Invocation) CanAsk() bool { return in.Deps.Ask != nil && !in.JSON }

// AskYes asks the person at the terminal. Anything but yes is no.
func (in *Invocation) AskYes(format string, args ...any) bool {
	answer, _ := in.Deps.Ask(in.CLI.Context, fmt.Sprintf(format+" [y/N] ", args...))
	return slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(answer)))
}

const ClearScreen = "\x1b[H\x1b[2J"

// IsTerminal reports whether w is a terminal.
func IsTerminal(w io.Writer) bool {
	f, ok := w.(*os.File)
	if !ok {
		return false
	}
	info, err := f.Stat()
	return err == nil && info.Mode()&os.ModeCharDevice != 0
}
