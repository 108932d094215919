package main

import (
	"bufio"
	"context"
	"fmt"
	"os"

	"golang.org/x/term"

	"github.com/joulecloud/joule/cli/command"
)

// withTerminal lets commands ask questions if a person is there. A command whose output is
// captured counts as part of a script, and is asked only for secrets.
func withTerminal(d command.Deps) command.Deps {
	stdin := int(os.Stdin.Fd())
	state, err := term.GetState(stdin)
	if err != nil || !term.IsTerminal(int(os.Stderr.Fd())) {
		return d
	}
	d.AskSecret = func(ctx context.Context, prompt string) (string, error) {
		defer fmt.Fprintln(os.Stderr)
		defer func() { _ = term.Restore(stdin, state) }() // after Ctrl-C the echo is still off
		return ask(ctx, prompt, func() ([]byte, error) { return term.ReadPassword(stdin) })
	}
	if term.IsTerminal(int(os.Stdout.Fd())) {
		d.Ask = func(ctx context.Context, prompt string) (string, error) {
			return ask(ctx, prompt, func() ([]byte, error) { return bufio.NewReader(os.Stdin).ReadBytes('\n') })
		}
	}
	return d
}

// ask prints a prompt and waits for read, or until ctx ends.
func ask(ctx context.Context, prompt string, read func() ([]byte, error)) (string, error) {
	fmt.Fprint(os.Stderr, prompt)
	var line []byte
	done := make(chan error, 1)
	go func() {
		var err error
		line, err = read()
		done <- err
	}()
	select {
	case err := <-done:
		return string(line), err
	case <-ctx.Done():
		return "", ctx.Err()
	}
}
