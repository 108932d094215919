package pooltorture

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/devcluster"
)

// part is a component of a host or server that only one fault may affect at a time. Faults of different
// parts may overlap.
type part int

const (
	link part = iota
	hostd
	agent
	process // a server's
)

// target is a host or a server.
type target struct {
	name   string
	host   *devcluster.Host
	server *devcluster.Server
	busy   map[part]bool // guarded by run.mu
}

func (t *target) link() *devcluster.Link {
	if t.server != nil {
		return t.server.Link
	}
	return t.host.Link
}

// hostdWait is how long hostd may take to restart.
const hostdWait = 20 * time.Second

// hostdPid asks the host's hostd for its pid.
func (t *target) hostdPid(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	info, err := t.host.Hostd().Host(ctx)
	if err != nil {
		return 0, err
	}
	return info.Pid, nil
}

// awaitHostd waits until the host's hostd answers with a pid other than oldPid.
func (t *target) awaitHostd(ctx context.Context, oldPid int) error {
	ctx, cancel := context.WithTimeout(ctx, hostdWait)
	defer cancel()
	for {
		pid, err := t.hostdPid(ctx)
		if err == nil && pid != oldPid {
			return nil
		}
		demo.Sleep(ctx, 20*time.Millisecond)
		if ctx.Err() != nil {
			return errors.Join(errors.New("its hostd isn't there again"), err)
		}
	}
}

// pluginPid is the driver's process that the host's agent has started.
func (t *target) pluginPid() (int, error) {
	for _, pid := range t.host.Agent.Family() {
		b, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "cmdline"))
		if err == nil && strings.Contains(string(b), "nomad-driver-joule") {
			return pid, nil
		}
	}
	return 0, errors.New("its agent has no plugin now")
}

// reserveTargets reserves a fault's planned targets, or the next free ones if other faults hold them. It
// waits until enough are free.
func (r *run) reserveTargets(ctx context.Context, p *plan) ([]*target, error) {
	all, at := r.hosts, p.host
	if p.kind.servers {
		all, at = r.servers, p.server
	}
	if p.kind.name == leaderKilled {
		at = r.leader(ctx, at)
	}
	for {
		r.mu.Lock()
		var free []*target
		for i := range all {
			t := all[(at+i)%len(all)]
			if len(free) < p.kind.targets && !slices.ContainsFunc(p.kind.parts, func(q part) bool { return t.busy[q] }) {
				free = append(free, t)
			}
		}
		if len(free) == p.kind.targets {
			for _, t := range free {
				for _, q := range p.kind.parts {
					t.busy[q] = true
				}
			}
			r.mu.Unlock()
			return free, nil
		}
		r.mu.Unlock()
		demo.Sleep(ctx, 20*time.Millisecond)
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
	}
}

func (r *run) release(hit []*target, p *plan) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, t := range hit {
		for _, q := range p.kind.parts {
			delete(t.busy, q)
		}
	}
}

// kill sends a signal. It is no error if the process has ended.
func kill(pid int, sig syscall.Signal) error {
	if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}
