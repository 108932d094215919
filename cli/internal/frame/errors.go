package frame

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"flag"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"

	"connectrpc.com/connect"
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/refusal"
)

// The exit codes; which refusal has which is in settlement/refusal.
const (
	ExitOK           = refusal.ExitOK
	ExitInternal     = refusal.ExitInternal
	ExitInvalid      = refusal.ExitInvalid
	ExitNotFound     = refusal.ExitNotFound
	ExitForbidden    = refusal.ExitForbidden
	ExitConflict     = refusal.ExitConflict
	ExitInsufficient = refusal.ExitInsufficient
	ExitUnavailable  = refusal.ExitUnavailable
	ExitWaiting      = refusal.ExitWaiting
)

// Exit is one row of the table of exit codes.
type Exit struct {
	Code    int
	Meaning string
}

// Exits is the table of exit codes that --help prints.
func Exits() []Exit {
	return []Exit{
		{ExitOK, "done"},
		{ExitInternal, "internal error; a bill or an audit that does not add up; a check of doctor that failed"},
		{ExitInvalid, "wrong usage or an invalid value"},
		{ExitNotFound, "not found"},
		{ExitForbidden, "not authenticated or not allowed"},
		{ExitConflict, "exists already, or the key was used with other values"},
		{ExitInsufficient, "insufficient funds or stake, price too high, no offer, no exchange rate, or closed"},
		{ExitUnavailable, "server unreachable, without a leader, overloaded or too slow"},
		{ExitWaiting, "the command waits for approval"},
	}
}

// ExitCode is the process's exit code for an error of Run; nil is 0.
func ExitCode(err error) int {
	if err == nil || errors.Is(err, flag.ErrHelp) {
		return ExitOK
	}
	if f, ok := errors.AsType[*Fault](err); ok && f.Code != ExitOK {
		return f.Code
	}
	if e, ok := errors.AsType[*app.Error](err); ok {
		return e.Exit
	}
	if ended, ok := errors.AsType[*CommandEnded](err); ok {
		return ended.Exit
	}
	if _, ok := errors.AsType[*money.Error](err); ok {
		return ExitInvalid
	}
	if _, ok := errors.AsType[*client.UnreachableError](err); ok {
		return ExitUnavailable
	}
	if refused, ok := errors.AsType[*client.Error](err); ok {
		if row, known := refusal.Of(refused.Reason); known {
			return row.Exit
		}
		return ExitInternal
	}
	if ce, ok := errors.AsType[*connect.Error](err); ok {
		return refusal.ExitOf(ce.Code())
	}
	return ExitInternal
}

// Fault is an error with what the person can do next.
type Fault struct {
	Code  int // exitOK: by the cause
	Cause error
	Hints []string
}

// Error implements error.
func (f *Fault) Error() string { return f.Cause.Error() }

// Unwrap returns the cause.
func (f *Fault) Unwrap() error { return f.Cause }

// Invalid marks err as a fault of what the person gave, such as a
// configuration file: its exit code is 2. nil stays nil.
func Invalid(err error) error {
	if err == nil {
		return nil
	}
	return &Fault{Code: ExitInvalid, Cause: err}
}

// Broken marks err as a fault of the machine that was examined: its exit code is 1.
// nil stays nil.
func Broken(err error) error {
	if err == nil {
		return nil
	}
	return &Fault{Code: ExitInternal, Cause: err}
}

// Conflict marks err as a clash with what is there already, such as a second
// daemon on one directory: its exit code is 5. nil stays nil.
func Conflict(err error) error {
	if err == nil {
		return nil
	}
	return &Fault{Code: ExitConflict, Cause: err}
}

// WithExitCode gives err an exit code of the caller's choice.
func WithExitCode(code int, err error) error { return &Fault{Code: code, Cause: err} }

// Invalidf is Failf for a mistake in the user's input.
func Invalidf(hint, format string, args ...any) error {
	return Failf(ExitInvalid, hint, format, args...)
}

// Failf returns an error with an exit code and a hint, which may be empty.
func Failf(code int, hint, format string, args ...any) error {
	f := &Fault{Code: code, Cause: fmt.Errorf(format, args...)}
	if hint != "" {
		f.Hints = []string{hint}
	}
	return f
}

// PrintError prints err and its hints, one prefixed line for each of theirs.
func PrintError(w io.Writer, err error) {
	if err == nil || errors.Is(err, flag.ErrHelp) {
		return
	}
	if _, ended := errors.AsType[*CommandEnded](err); ended {
		return
	}
	for line := range strings.SplitSeq(err.Error(), "\n") {
		_, _ = fmt.Fprintf(w, "joule: error: %s\n", output.Clean(line))
	}
	for _, hint := range hintsOf(err) {
		_, _ = fmt.Fprintf(w, "joule: hint: %s\n", output.Clean(hint))
	}
}

func hintsOf(err error) []string {
	hints := []string{}
	if f, ok := errors.AsType[*Fault](err); ok {
		hints = append(hints, f.Hints...)
	}
	if e, ok := errors.AsType[*app.Error](err); ok && e.Hint != "" {
		hints = append(hints, e.Hint)
	}
	return hints
}

// Explain gives a failed call its hints.
func (in *Invocation) Explain(err error) error {
	f := &Fault{Cause: err}
	if refused, ok := errors.AsType[*client.Error](err); ok {
		f.Hints = in.refusalHints(refused.Reason)
		return f
	}
	dial, ok := errors.AsType[*net.OpError](err)
	// A server whose certificate isn't trusted was told nothing.
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	notSent := ok && dial.Op == "dial" || untrusted
	switch {
	case in.CLI.Err() != nil:
		f.Code, f.Cause = ExitInternal, errors.New("interrupted")
	case errors.Is(err, context.DeadlineExceeded) || connect.CodeOf(err) == connect.CodeDeadlineExceeded: // either side's clock
		f.Code = ExitUnavailable
		f.Cause = fmt.Errorf("no answer from settlement server %s within %v", in.CLI.String("addr"), in.Timeout)
		f.Hints = append(f.Hints, "raise --timeout to wait longer; `joule operator raft peers` shows which servers are missing")
	case notSent:
		hint := in.unreachableHint()
		if untrusted {
			hint = "set --ca-file FILE or JOULE_CA_FILE to the certificate of the CA that signed the server's certificate; on a host, see ca_file in hostd.hcl"
		}
		f.Hints = append(f.Hints, hint)
	default:
		if ce, ok := errors.AsType[*connect.Error](err); ok {
			f.Code, f.Cause = ExitCode(err), errors.New(ce.Message())
			if ce.Code() == connect.CodeUnimplemented || ce.Code() == connect.CodeUnknown {
				f.Hints = append(f.Hints, fmt.Sprintf("is %s a joule settlement server?", in.CLI.String("addr")))
			}
		}
	}
	if !notSent {
		f.Hints = append(f.Hints, in.repeatHints()...)
	}
	return f
}

// repeatHints says how to repeat a changing call whose outcome isn't known.
func (in *Invocation) repeatHints() []string {
	if in.key == "" {
		return nil
	}
	return []string{fmt.Sprintf("the command may or may not have taken effect; retry safely with --key %s", in.key)}
}

func (in *Invocation) refusalHints(reason joulev1.ErrorReason) []string {
	one := func(hint string) []string {
		if hint == "" {
			return nil
		}
		return []string{hint}
	}
	switch reason {
	case joulev1.ErrorReason_ERROR_REASON_NOT_FOUND:
		return one(in.Leaf.NotFound)
	case joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT:
		return one(in.Leaf.Insufficient)
	case joulev1.ErrorReason_ERROR_REASON_EXISTS:
		return one(in.Leaf.Exists)
	case joulev1.ErrorReason_ERROR_REASON_CONFLICT:
		return one("a key belongs to one command and its values: omit --key to get a new key")
	case joulev1.ErrorReason_ERROR_REASON_NO_RATE:
		return one("joule rate set USD_PER_JOULE")
	case joulev1.ErrorReason_ERROR_REASON_NO_OFFER:
		return one("joule offer set HOST --base USD --cpu USD --gpu USD --memory USD")
	case joulev1.ErrorReason_ERROR_REASON_UNAUTHENTICATED:
		return one("authenticate with `joule login`, --token-file FILE or JOULE_TOKEN_FILE; an operator creates tokens with `joule access create`")
	case joulev1.ErrorReason_ERROR_REASON_STAKE:
		return one("`joule supplier show SUPPLIER` shows stake and what is required; joule stake add SUPPLIER AMOUNT")
	case joulev1.ErrorReason_ERROR_REASON_OVERLOADED:
		// The refused call has changed nothing, but an earlier call or attempt of the command may have.
		return append(one("try again shortly, or raise --timeout to keep retrying for longer"), in.repeatHints()...)
	case joulev1.ErrorReason_ERROR_REASON_NOT_LEADER, joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE:
		return append([]string{"`joule status` shows the leader; try again in a few seconds; if there is no leader, `joule operator raft peers` shows which servers are missing"}, in.repeatHints()...)
	}
	return nil
}

// UsageFault rewords what the flag package says.
func UsageFault(c *cli.Context, err error, _ bool) error {
	hint := fmt.Sprintf("joule%s --help", strings.TrimPrefix(c.Command.HelpName, "joule"))
	text := err.Error()
	if name, ok := strings.CutPrefix(text, "flag provided but not defined: -"); ok {
		return UnknownFlag("--"+name, c.Command.HelpName)
	}
	if name, ok := strings.CutPrefix(text, "flag needs an argument: -"); ok {
		return Invalidf(hint, "--%s: needs a value", name)
	}
	return &Fault{Code: ExitInvalid, Cause: err, Hints: []string{hint}}
}

// UnknownFlag returns the error for a flag that a command, such as "joule run", doesn't have.
func UnknownFlag(flag, command string) error {
	return Invalidf(cmp.Or(ourSpelling(flag, command), command+" --help"), "unknown flag %q", flag)
}

// UnknownCommand returns the error for a mistyped command. Its hint is our word for another program's, or the nearest name.
func UnknownCommand(name, parent string, commands []*cli.Command) error {
	hint := parent + " --help"
	if near := nearest(name, commands); near != "" {
		hint = fmt.Sprintf("did you mean %q?", near)
	}
	return Invalidf(cmp.Or(ourSpelling(name, parent), hint), "unknown command %q", name)
}

// nearest is the command whose name is at most two edits from name, "" if none
// is.
func nearest(name string, commands []*cli.Command) string {
	const editsMax = 2
	best, bestEdits := "", editsMax+1
	for _, c := range commands {
		if n := edits(name, c.Name); n < min(bestEdits, len(c.Name)) {
			best, bestEdits = c.Name, n
		}
	}
	return best
}

// edits is the Levenshtein distance of a and b in bytes.
func edits(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			cost := diagonal
			if a[i] != b[j] {
				cost++
			}
			diagonal = row[j+1]
			row[j+1] = min(cost, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

// CommandEnded carries the nonzero exit code of a `joule run` command, which has printed
// its own error.
type CommandEnded struct{ Exit int }

func (e *CommandEnded) Error() string { return "exit code " + strconv.Itoa(e.Exit) }
