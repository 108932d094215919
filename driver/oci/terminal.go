package oci

import (
	"context"
	"fmt"
	"io"

	runc "github.com/containerd/go-runc"
)

// withTerminal creates a container with a terminal, and passes the terminal's master side
// to use.
func withTerminal(ctx context.Context, how *runc.CreateOpts, create func() error, use func(io.ReadWriteCloser)) error {
	socket, err := runc.NewTempConsoleSocket()
	if err != nil {
		return fmt.Errorf("make the terminal's socket: %w", err)
	}
	defer func() { _ = socket.Close() }()
	how.ConsoleSocket = socket
	type received struct {
		master io.ReadWriteCloser
		err    error
	}
	masters := make(chan received, 1)
	go func() {
		m, err := socket.ReceiveMaster() // it ends when the socket is closed
		masters <- received{m, err}
	}()
	if err := create(); err != nil {
		return err
	}
	select {
	case r := <-masters:
		if r.err != nil {
			return fmt.Errorf("get the container's terminal: %w", r.err)
		}
		use(r.master)
		return nil
	case <-ctx.Done():
		return fmt.Errorf("get the container's terminal: %w", ctx.Err())
	}
}
