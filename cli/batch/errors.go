package batch

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"syscall"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/settlement/refusal"
)

// The exit codes of a run that doesn't return its command's exit code.
const (
	exitCantBegin = refusal.ExitInternal
	exitInvalid   = refusal.ExitInvalid
	exitSignal    = 128 // plus the signal's number
)

// Error is why a run failed, with the exit code for that.
type Error struct {
	Exit  int
	Cause error
}

func (e *Error) Error() string { return e.Cause.Error() }

func failure(exit int, format string, args ...any) error {
	return &Error{exit, fmt.Errorf(format, args...)}
}

// Interrupted is the cause with which to cancel a run's context when a signal arrives.
func Interrupted(sig syscall.Signal) error {
	return failure(exitSignal+int(sig), "stopped by a signal: %v", sig)
}

func writeError(stream string, err error) error {
	if errors.Is(err, syscall.EPIPE) {
		return failure(exitSignal+int(syscall.SIGPIPE), "stopped: %s was closed", stream)
	}
	return failure(exitcode.Incomplete, "stopped: %s: %w", stream, err)
}

// httpStatus returns the HTTP status of a Nomad error, or 0 if it has none.
func httpStatus(err error) int {
	if e, ok := errors.AsType[api.UnexpectedResponseError](err); ok {
		return e.StatusCode()
	}
	return 0
}

// isAdmissionRefusal reports whether a status is one with which Joule's servers refuse a job.
func isAdmissionRefusal(status int) bool {
	return status == http.StatusUnprocessableEntity || status == http.StatusPaymentRequired
}

// forbidden reports whether Nomad refused the token. Streaming calls report that only in
// the error's text.
func forbidden(err error) bool {
	return err != nil && (httpStatus(err) == http.StatusForbidden || strings.Contains(err.Error(), api.PermissionDeniedErrorContent))
}
