package postgres

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/settlement/refusal"
)

// supervisor is the path of joule-postgres in a member's task.
const supervisor = "/run/joule/postgres"

// Session returns the session that runs a verb of the member's supervisor, or one of PostgreSQL's programs.
func (m *Member) Session(words ...string) app.Session {
	command := []string{supervisor}
	if !m.Supervised() {
		command = []string{"/bin/bash", "/local/pgbackrest.sh"}
	}
	return app.Session{Allocation: m.Pool.Allocation, Task: Task, Command: append(command, words...)}
}

// commandFailure is the failure of a command in the primary.
type commandFailure struct {
	exit           int
	what, messages string
}

func (e *commandFailure) Error() string { return e.what + ": " + e.messages }

// stream runs a verb or a program in the primary.
func (d *Database) stream(ctx context.Context, in io.Reader, out io.Writer, words ...string) error {
	primary, err := d.Primary(ctx)
	if err != nil {
		return err
	}
	var messages bytes.Buffer
	session := primary.Session(words...)
	session.In, session.Out, session.Err = in, out, &messages
	exit, err := d.Nomad.Exec(ctx, session)
	if err != nil || exit == 0 {
		return err
	}
	oneLine := strings.Join(strings.Fields(messages.String()), " ")
	return &commandFailure{exit: exit, what: words[0] + " in the primary of " + d.Name, messages: fmt.Sprintf("%.1000s", oneLine)}
}

// Run is stream with a text for its input, and without its output.
func (d *Database) Run(ctx context.Context, input string, words ...string) error {
	return d.stream(ctx, strings.NewReader(input), io.Discard, words...)
}

// query runs a script of psql in the primary, as a superuser, and returns the lines of its results.
func (d *Database) query(ctx context.Context, script string) ([]string, error) {
	var out strings.Builder
	err := d.stream(ctx, strings.NewReader(script), &out, "psql", "-XAtq", "-v", "ON_ERROR_STOP=1")
	return strings.FieldsFunc(out.String(), func(r rune) bool { return r == '\n' }), err
}

// checkSupervised refuses what the scripts of release 0.4 can't do.
func (d *Database) checkSupervised(ctx context.Context) error {
	if err := d.CheckRunning(); err != nil {
		return err
	}
	primary, err := d.Primary(ctx)
	if err != nil || primary.Supervised() {
		return err
	}
	return fail(refusal.ExitConflict, d.hintMoveOver(), "%s runs the job of an earlier release, which lacks this command", d.Name)
}

func (d *Database) hintMoveOver() string {
	return "`joule db upgrade " + d.Name + " --minor` moves it to the current job, one copy at a time"
}
