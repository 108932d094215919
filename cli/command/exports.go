package command

import (
	"io"

	"github.com/joulecloud/joule/cli/internal/billing"
	"github.com/joulecloud/joule/cli/internal/frame"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// DefaultAddr is the settlement server's address unless --addr names another.
const DefaultAddr = frame.DefaultAddr

// What the program passes to the commands.
type (
	// Deps is everything that a command reaches outside itself.
	Deps = frame.Deps
	// Client is the settlement API.
	Client = frame.Client
	// Hostd is the API of this machine's host daemon.
	Hostd = frame.Hostd
)

// The arguments of the functions in Deps.
type (
	CertificateOptions = frame.CertificateOptions
	JobOptions         = frame.JobOptions
	JobSpec            = frame.JobSpec
	JoinOptions        = frame.JoinOptions
)

// The results of the functions in Deps.
type (
	AuditAccount  = frame.AuditAccount
	AuditCheck    = frame.AuditCheck
	AuditFinding  = frame.AuditFinding
	AuditForgery  = frame.AuditForgery
	AuditReport   = frame.AuditReport
	AuditSigner   = frame.AuditSigner
	Backup        = frame.Backup
	BackupSource  = frame.BackupSource
	Certificate   = frame.Certificate
	DoctorFinding = frame.DoctorFinding
	DoctorReport  = frame.DoctorReport
	Recovery      = frame.Recovery
)

// ExitCode returns the process's exit code for an error of Run. It is 0 for nil.
func ExitCode(err error) int { return frame.ExitCode(err) }

// Invalid marks err as a mistake in the user's input (exit code 2). nil stays nil.
func Invalid(err error) error { return frame.Invalid(err) }

// Broken marks err as a fault of the machine that was examined (exit code 1). nil stays nil.
func Broken(err error) error { return frame.Broken(err) }

// Conflict marks err as a clash with something that exists already (exit code 5). nil stays nil.
func Conflict(err error) error { return frame.Conflict(err) }

// WithExitCode gives err an exit code of the caller's choice.
func WithExitCode(code int, err error) error { return frame.WithExitCode(code, err) }

// WriteBill prints a bill as `joule bill` does.
func WriteBill(w io.Writer, b *joulev1.GetBillResponse) error { return billing.WriteBill(w, b) }
