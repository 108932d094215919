// Package pgmember is joule-postgres, which runs in each task of jobs/postgres.nomad.hcl.
//
// Without arguments, it supervises the member: it observes PostgreSQL and the pool, and carries out the decisions of
// internal/pgrules. With arguments, it does one thing for PostgreSQL, the host or `joule db`. The processes of a task
// share their state through the files that files.go names.
package pgmember

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"

	"github.com/joulecloud/joule/internal/dbstatus"
)

// A verb is the first argument, with the number of arguments that must follow it; -1: any number.
type verb struct {
	args int
	run  func(ctx context.Context, args []string) error
}

func withoutArgs(run func(context.Context) error) verb {
	return verb{run: func(ctx context.Context, _ []string) error { return run(ctx) }}
}

var verbs = map[string]verb{
	"member":          withoutArgs(supervise),
	"await-promotion": withoutArgs(onPromote),
	"pgbackrest-push": {1, push}, // pgBackRest makes no backup unless the archive_command has its name
	"pgbackrest-get":  {3, get},

	"backup":         withoutArgs(backUp),
	"flush":          withoutArgs(flush),
	"seal":           withoutArgs(seal),
	"rehearse":       withoutArgs(rehearse),
	"check-settings": withoutArgs(checkGivenSettings),
	"import":         withoutArgs(importDump),
	"export":         withoutArgs(exportDump),
	"shell":          {-1, shell},
	"tool":           {-1, runTool},
}

// errAbort ends the program with an exit code that PostgreSQL takes for fatal. It then doesn't repeat a command,
// and doesn't take a failed download for the end of the WAL.
var errAbort = errors.New("aborted")

const exitAbort = 200

// Main runs a verb, or else a program of the image, and returns the exit code.
func Main(args []string) int {
	log.SetFlags(log.Ltime | log.Lmicroseconds)
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM, syscall.SIGINT)
	defer stop()
	err := run(ctx, args)
	if err == nil {
		return 0
	}
	if !errors.Is(err, errNotArchived) {
		_, _ = fmt.Fprintln(os.Stderr, err) // there is no other place for it
	}
	switch {
	case errors.Is(err, errAbort):
		return exitAbort
	case errors.Is(err, errNoRoom):
		return dbstatus.ExitNoRoom
	}
	return 1
}

func run(ctx context.Context, args []string) error {
	if err := setEnvironment(); err != nil {
		return err
	}
	if len(args) == 0 {
		args = []string{"member"}
	}
	v, known := verbs[args[0]]
	if !known {
		return become(args, adminOptions)
	}
	if v.args >= 0 && len(args)-1 != v.args {
		return fmt.Errorf("%s: needs %d arguments (got %d)", args[0], v.args, len(args)-1)
	}
	return v.run(ctx, args[1:])
}

// setEnvironment lets PostgreSQL's programs be found, and find the member's server.
func setEnvironment() error {
	path := os.Getenv("PATH")
	debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin") // the pattern is valid
	for _, dir := range debian {
		path = dir + ":" + path
	}
	for name, value := range map[string]string{
		"PATH": path, "PGDATA": dataDir, "PGHOST": runDir, "PGUSER": "postgres", "PGDATABASE": "postgres", "PGPASSFILE": passFile,
	} {
		if err := os.Setenv(name, value); err != nil {
			return err
		}
	}
	return nil
}

// become replaces this process with a program, whose sessions get the options.
func become(args []string, options string) error {
	path, err := exec.LookPath(args[0])
	if err != nil {
		return err
	}
	if err := os.Setenv("PGOPTIONS", options); err != nil {
		return err
	}
	return syscall.Exec(path, args, os.Environ())
}
