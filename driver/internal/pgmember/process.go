package pgmember

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"
)

// The options of sessions that must work whatever the customer has set.
const (
	patientOptions = "-c statement_timeout=0 -c lock_timeout=0 -c idle_session_timeout=0 -c idle_in_transaction_session_timeout=0"
	writableOption = " -c default_transaction_read_only=off"
	adminOptions   = patientOptions + writableOption + " -c session_preload_libraries= -c local_preload_libraries="
)

// command returns a program that gets SIGTERM when ctx ends.
func command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 5 * time.Second
	return cmd
}

// client is command for a program that connects to a server of this task.
func client(ctx context.Context, socketDir, name string, args ...string) *exec.Cmd {
	cmd := command(ctx, name, args...)
	cmd.Env = append(os.Environ(), "PGHOST="+socketDir, "PGOPTIONS="+adminOptions)
	return cmd
}

// start starts a program, and returns the function that waits for it. That function's error has the program's last
// error message.
func start(cmd *exec.Cmd) (wait func() error, _ error) {
	log := &errorLog{to: cmd.Stderr}
	cmd.Stderr = log
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	return func() error {
		err := cmd.Wait()
		if err == nil {
			return nil
		}
		return &programError{reason: log.reason(), err: err}
	}, nil
}

// execute runs a program to its end.
func execute(cmd *exec.Cmd) error {
	wait, err := start(cmd)
	if err != nil {
		return err
	}
	return wait()
}

// output is execute, and returns the standard output.
func output(cmd *exec.Cmd) (string, error) {
	var out bytes.Buffer
	cmd.Stdout = &out
	err := execute(cmd)
	return out.String(), err
}

// programError is the failure of a program.
type programError struct {
	reason string // in its own words
	err    error
}

func (e *programError) Error() string {
	if e.reason == "" {
		return e.err.Error()
	}
	return e.reason
}

func (e *programError) Unwrap() error { return e.err }

// errorLog keeps the end of a program's messages.
type errorLog struct {
	to io.Writer // also gets them; may be nil

	mu   sync.Mutex
	tail []byte
}

func (l *errorLog) Write(text []byte) (int, error) {
	const tailBytes = 8 << 10
	if l.to != nil {
		_, _ = l.to.Write(text) // a program mustn't fail because of its log
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.tail = append(l.tail, text...)
	l.tail = l.tail[max(len(l.tail)-tailBytes, 0):]
	return len(text), nil
}

var errorLine = regexp.MustCompile(`(?im)^(?:psql:<stdin>:(\d+))?.*?\b(?:error|fatal|panic): *(?:\[\d+\]: )?(.*:\n[ \t].*|.*)$`)

// reason returns the last error among the messages, or else their last line.
func (l *errorLog) reason() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	text := strings.TrimSpace(string(l.tail))
	reason := text[strings.LastIndex(text, "\n")+1:]
	for _, match := range errorLine.FindAllStringSubmatch(text, -1) {
		scriptLine, message := match[1], cause(match[2])
		switch {
		case strings.HasPrefix(message, "the database system is"): // a client came too early
		case scriptLine != "":
			reason = fmt.Sprintf("line %s: %s", scriptLine, message)
		default:
			reason = message
		}
	}
	return reason
}
