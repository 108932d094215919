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

	"github.com/joulecloud/joule/cli/devcluster"
)

// part is what a fault has for itself of a host or a server. Faults of different parts come
// together.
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
	busy   map[part]bool // the run's mu is held for it
}

func (t *target) link() *devcluster.Link {
	if t.server != nil {
		return t.server.Link
	}
	return t.host.Link
}

// hostdWait is how long a hostd may take to be there again.
const hostdWait = 20 * time.Second

// hostdPid asks a host's hostd.
func (t *target) hostdPid(ctx context.Context) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	info, err := t.host.Hostd().Host(ctx)
	if err != nil {
		return 0, err
	}
	return info.Pid, nil
}

// awaitHostd waits until the host's hostd answers; unlike is a pid that it no longer has.
func (t *target) awaitHostd(ctx context.Context, unlike int) error {
	ctx, cancel := context.WithTimeout(ctx, hostdWait)
	defer cancel()
	for {
		pid, err := t.hostdPid(ctx)
		if err == nil && pid != unlike {
			return nil
		}
		if pause(ctx, 20*time.Millisecond); ctx.Err() != nil {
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

// take picks the planned targets of a fault, or those next to them where another fault has
// them already, and waits until there are any.
func (r *run) take(ctx context.Context, p *plan) ([]*target, error) {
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
			if len(free) < p.kind.many && !slices.ContainsFunc(p.kind.parts, func(q part) bool { return t.busy[q] }) {
				free = append(free, t)
			}
		}
		if len(free) == p.kind.many {
			for _, t := range free {
				for _, q := range p.kind.parts {
					t.busy[q] = true
				}
			}
			r.mu.Unlock()
			return free, nil
		}
		r.mu.Unlock()
		if pause(ctx, 20*time.Millisecond); ctx.Err() != nil {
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

// kill sends a signal; a process that has ended is none.
func kill(pid int, sig syscall.Signal) error {
	if err := syscall.Kill(pid, sig); err != nil && !errors.Is(err, syscall.ESRCH) {
		return err
	}
	return nil
}
