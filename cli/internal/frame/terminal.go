package frame

import (
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/joulecloud/joule/cli/output"
)

// CanAsk reports whether a person is there to answer questions.
func (in *Invocation) CanAsk() bool { return in.Deps.Ask != nil && !in.JSON }

// AskYes asks the person at the terminal. Anything but yes is no.
func (in *Invocation) AskYes(format string, args ...any) bool {
	answer, _ := in.Deps.Ask(in.CLI.Context, fmt.Sprintf(format+" [y/N] ", args...))
	return slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(answer)))
}

// ConfirmWarnings prints warnings about a command that is about to run. In a terminal it asks whether to
// go on. With --yes it does neither.
func (in *Invocation) ConfirmWarnings(warnings ...string) error {
	if len(warnings) == 0 || in.CLI.Bool("yes") {
		return nil
	}
	for _, warning := range warnings {
		_, _ = fmt.Fprintf(in.Deps.Err, "joule: warning: %s\n", output.Clean(warning))
	}
	if in.CanAsk() && !in.AskYes("Set it anyway?") {
		return Invalidf("", "not confirmed: nothing has changed")
	}
	return nil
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
