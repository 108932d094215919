package relay

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
)

// upgradeOnSIGHUP starts a new relay process at each SIGHUP, which systemd sends for an
// upgrade. Once the new relay is connected, hostd tells this one to leave.
func (r *relay) upgradeOnSIGHUP(ctx context.Context, hup <-chan os.Signal, end context.CancelCauseFunc) {
	for {
		select {
		case <-hup:
		case <-ctx.Done():
			return
		}
		err := runSuccessor()
		select {
		case <-r.leave:
			if err != nil {
				// The successor isn't systemd's child, so systemd notices its failure only once the unit
				// has no process left.
				end(fmt.Errorf("the relay that had this one's place: %w", err))
				return
			}
		default:
			r.log.Warn("the relay that was to take over has ended: this one goes on", "error", err)
			notifySystemd("MAINPID=%d", os.Getpid())
		}
	}
}

// runSuccessor runs the executable that is on disk now with the same arguments, and waits
// for it.
func runSuccessor() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	cmd := exec.Command(self, os.Args[1:]...)
	cmd.Args[0] = os.Args[0]
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return cmd.Run()
}

// notifySystemd sends an sd_notify message if systemd runs this process.
func notifySystemd(format string, args ...any) {
	name := os.Getenv("NOTIFY_SOCKET")
	if name == "" {
		return
	}
	c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: name, Net: "unixgram"})
	if err != nil {
		return
	}
	defer func() { _ = c.Close() }()
	_, _ = fmt.Fprintf(c, format, args...) // on failure, systemd reports a timeout
}
