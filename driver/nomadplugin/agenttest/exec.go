package agenttest

import (
	"context"
	"errors"
	"io"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/nomadplugin/nomadpb"
)

// ExecCase is a shell command to run in a task, and the result that a user of "nomad alloc
// exec" should see.
type ExecCase struct {
	Name, Command  string
	TTY            bool // of 100 rows and columns
	Stdin          string
	Code           int
	Stdout, Stderr string // patterns of all that is written there
}

// eol matches the end of the first lines on a terminal. runc starts the command before it
// turns off the \r of the container's terminal, so early lines may have two.
const eol = "\r{1,2}\n"

// ExecCases are what Nomad expects of every driver that can exec.
var ExecCases = []ExecCase{
	{Name: "output and code", Command: "echo to stdout; echo to stderr >&2; exit 43", Code: 43, Stdout: "to stdout\n", Stderr: "to stderr\n"},
	{Name: "output in pieces", Command: "for i in a b c; do echo $i; sleep 1; done", Stdout: "a\nb\nc\n"},
	{Name: "no terminal", Command: "stty size", Code: 1, Stderr: "stty: .?standard input.?: Inappropriate ioctl for device\n"},
	{Name: "input", Command: "echo first; head -n1", Stdin: "typed\n", Stdout: "first\ntyped\n"},
	{Name: "terminal, output and code", Command: "echo to stdout; echo to stderr >&2; exit 43", TTY: true, Code: 43, Stdout: "to stdout" + eol + "to stderr" + eol},
	{Name: "terminal, output in pieces", Command: "for i in a b c; do echo $i; sleep 1; done", TTY: true, Stdout: "a" + eol + "b\r\nc\r\n"},
	{Name: "terminal's size", Command: "sleep 1; stty size", TTY: true, Stdout: "100 100\r\n"},
	{Name: "terminal's echo", Command: "head -n1", TTY: true, Stdin: "typed\n", Stdout: "typed\r\ntyped\r\n"},
	{Name: "terminal, a child that lives on", Command: "(( sleep 3; echo late ) & ); echo early; exec sleep 1", TTY: true, Stdout: "early" + eol},
}

// Check compares what a command did with what it should do.
func (c *ExecCase) Check(t *testing.T, code int, stdout, stderr string) {
	t.Helper()
	whole := func(pattern, got string) bool { return regexp.MustCompile(`^(?:` + pattern + `)$`).MatchString(got) }
	if code != c.Code || !whole(c.Stdout, stdout) || !whole(c.Stderr, stderr) {
		t.Errorf("got %d, %q, %q, want %d, %q, %q", code, stdout, stderr, c.Code, c.Stdout, c.Stderr)
	}
}

// Shell runs a command line in a task. With tty, it has a terminal that is resized
// once.
func (c *Client) Shell(t *testing.T, id, command string, tty bool, stdin string) (code int, stdout, stderr string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	stream, err := c.driver.ExecTaskStreaming(ctx)
	if err != nil {
		t.Fatal(err)
	}
	send := []*nomadpb.ExecTaskStreamingRequest{{Setup: &nomadpb.ExecTaskStreamingRequest_Setup{TaskId: id, Command: []string{"/bin/sh", "-c", command}, Tty: tty}}}
	typed := &nomadpb.ExecTaskStreamingRequest{Stdin: &nomadpb.ExecTaskStreamingIOOperation{Data: []byte(stdin)}}
	if tty {
		for _, size := range []*nomadpb.ExecTaskStreamingRequest_TerminalSize{{Height: 50, Width: 40}, {Height: 100, Width: 100}} {
			send = append(send, &nomadpb.ExecTaskStreamingRequest{TtySize: size})
		}
		send = append(send, typed) // a terminal's input stays open
	} else {
		send = append(send, typed, &nomadpb.ExecTaskStreamingRequest{Stdin: &nomadpb.ExecTaskStreamingIOOperation{Close: true}})
	}
	for _, msg := range send {
		if err := stream.Send(msg); err != nil && !errors.Is(err, io.EOF) { // the command may have ended already
			t.Fatal(err)
		}
	}
	var out, errs strings.Builder
	code = -1
	for {
		msg, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return code, out.String(), errs.String()
		}
		if err != nil {
			t.Fatal(err)
		}
		out.Write(msg.GetStdout().GetData())
		errs.Write(msg.GetStderr().GetData())
		if msg.Exited {
			code = int(msg.GetResult().GetExitCode())
		}
	}
}
