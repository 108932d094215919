package apps

import (
	"bytes"
	"cmp"
	"io"
	"os"
	"strings"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/postgres"
	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/internal/dbstatus"
)

func connectDatabase(in *frame.Invocation, d *postgres.Database) error {
	if err := d.CheckRunning(); err != nil {
		return err
	}
	primary, err := d.Primary(in.CLI.Context)
	if err != nil {
		return err
	}
	if primary.Full {
		in.Hint("%s refuses writes, because its disk is full: %s. At a prompt, first `set default_transaction_read_only = off`", d.Name, dbstatus.AdviceDisk)
	}
	session := primary.Session("shell", "-v", "ON_ERROR_STOP=1") // a script ends at its first error, and a prompt doesn't
	if in.Arg(1) != "" {
		session.Command = append(session.Command, "-Atc", in.Arg(1))
	}
	messages := &alterSystemWatcher{to: in.Deps.Err}
	session.Err = messages
	err = attach(in, d.Nomad, session)
	if messages.refused {
		in.Hint("ALTER SYSTEM would change only one copy: `joule db config %s PARAMETER=VALUE` changes all", d.Name)
	}
	return err
}

// alterSystemWatcher passes psql's messages on, and notices the file with which a member blocks ALTER SYSTEM.
type alterSystemWatcher struct {
	to      io.Writer
	refused bool
}

func (w *alterSystemWatcher) Write(message []byte) (int, error) {
	w.refused = w.refused || bytes.Contains(message, []byte("postgresql.auto.conf.tmp"))
	return w.to.Write(message)
}

func importDatabase(in *frame.Invocation, d *postgres.Database) error {
	dump := cmp.Or[io.Reader](in.Deps.In, strings.NewReader(""))
	if in.Arg(1) != "-" {
		file, err := os.Open(in.Arg(1))
		if err != nil {
			return frame.Invalidf("", "FILE: %v", err)
		}
		defer func() { _ = file.Close() }() // it was only read
		info, err := file.Stat()
		if err == nil && info.IsDir() {
			return frame.Invalidf("`pg_restore --file=dump.sql DIRECTORY` converts a dump in that format", "FILE: %q is a directory", in.Arg(1))
		}
		dump = file
	}
	if err := d.Import(in.CLI.Context, dump); err != nil {
		return err
	}
	return databaseDone(in, d, "has imported the dump")
}

func exportDatabase(in *frame.Invocation, d *postgres.Database) error {
	if in.Arg(1) == "-" {
		return d.Export(in.CLI.Context, in.Deps.Out)
	}
	info, err := os.Lstat(in.Arg(1))
	if err == nil && !info.Mode().IsRegular() {
		return frame.Invalidf("- writes to standard output", "FILE: %q is no regular file", in.Arg(1))
	}
	if err := atomicfile.Fill(in.Arg(1), func(file *os.File) error { return d.Export(in.CLI.Context, file) }); err != nil {
		return err
	}
	return databaseDone(in, d, "is exported to "+in.Arg(1))
}
