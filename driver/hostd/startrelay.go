package hostd

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/release"
	"github.com/joulecloud/joule/keepalive"
)

const (
	relayEvery         = 250 * time.Millisecond // between checks for a running relay
	relayReconnectWait = 500 * time.Millisecond // for an earlier hostd's relay to poll
	relayStartWait     = 2 * time.Second        // for a newly started relay to poll
	relayBackoffMax    = 30 * time.Second       // between starts of a relay that exits at once
	relayLog           = "relay.log"
)

// superviseRelay keeps a relay of this release running while any task has a service, so
// that upgrading hostd upgrades the relay too. It does nothing under systemd, where the
// relay has its own unit.
func (d *daemon) superviseRelay() {
	if d.cfg.File == "" || inUnit(os.Getpid()) {
		return
	}
	last, pause := time.Now(), relayReconnectWait
	for machine.Sleep(d.ctx, relayEvery) {
		if d.relays.hasCurrent() {
			last, pause = time.Now(), relayReconnectWait
			continue
		}
		if time.Since(last) < pause || !d.relays.needed() {
			continue
		}
		last, pause = time.Now(), min(max(2*pause, relayStartWait), relayBackoffMax)
		if err := d.startRelay(); err != nil {
			d.log.Error("users don't reach this host's tasks: their relay can't be started", "error", err)
		}
	}
}

// needed reports whether any task has a service or private names.
func (r *relays) needed() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.tasks)+len(r.callers) > 0
}

// hasCurrent reports whether a relay of this release is alive and not leaving.
func (r *relays) hasCurrent() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, w := range r.liveStatuses() {
		if w.Version == release.Version() && !w.Leaving {
			return true
		}
	}
	return false
}

// startRelay starts a relay that outlives hostd.
func (d *daemon) startRelay() error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	out, err := os.OpenFile(filepath.Join(d.cfg.DataDir, relayLog), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o640)
	if err != nil {
		return fmt.Errorf("open the relay's log: %w", err)
	}
	defer func() { _ = out.Close() }() // it has its own
	cmd := exec.Command(self, "relay", "-config", d.cfg.File)
	cmd.Args[0] = hostapi.StandInName
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	for _, name := range keepalive.ProxyVariables {
		cmd.Env = append(cmd.Env, name+"="+os.Getenv(name))
	}
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	if err := cmd.Start(); err != nil {
		return err
	}
	d.log.Info("started a relay for users' connections", "pid", cmd.Process.Pid)
	go func() {
		err := cmd.Wait()
		d.log.Info("a relay has ended", "pid", cmd.Process.Pid, "error", err)
	}()
	return nil
}
