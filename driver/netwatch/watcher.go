// Package netwatch keeps the networks of running tasks working while the host's changes: it
// follows the host's DNS servers, and puts back firewall rules that a reload has dropped. A task
// that stays cut off all the same is stopped, so that its customer doesn't pay for it.
package netwatch

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

const (
	roundEvery = 2 * time.Second
	// roundPause is the least time between rounds, however many tasks start.
	roundPause = 250 * time.Millisecond
	// noticesMax bounds a task's notices on a host whose network keeps changing.
	noticesMax = 32
)

// Config holds a watcher's callbacks to the runner.
type Config struct {
	Log func() *slog.Logger
	// Refence brings the groups' fences up to date with the host's addresses and DNS servers.
	Refence func()
}

// Task describes a task whose network is watched.
type Task struct {
	ID, Dir   string
	Network   string       // path of its group's namespace; "": it has the host's
	Addrs     []netip.Addr // in that namespace
	OwnKernel bool         // gVisor runs it
	NetAdmin  bool         // it may change its group's routes and firewall, as a VPN does
	// DNS holds the job's additions to the host's DNS settings; nil: the watcher doesn't manage
	// the task's resolv.conf.
	DNS *machine.DNS
}

// Control acts on a running task. Neither function may block.
type Control struct{ Notify, Stop func(text string) }

type task struct {
	Task
	resolv      string   // what its resolv.conf has
	noDNS       bool     // it was told that it has no DNS
	notices     []string // not delivered yet
	noticeCount int
}

func (t *task) notify(text string) {
	t.noticeCount++
	if t.noticeCount <= noticesMax {
		t.notices = append(t.notices, text)
	}
}

// Watcher is safe for concurrent use.
type Watcher struct {
	cfg       Config
	joined    chan struct{}
	probeWait time.Duration

	mu      sync.Mutex
	tasks   map[string]*task
	groups  map[string]*group // by path
	fault   string            // see Fault
	faultAt time.Time
}

// New returns a watcher without tasks.
func New(cfg Config) *Watcher {
	return &Watcher{cfg: cfg, joined: make(chan struct{}, 1), probeWait: time.Second, tasks: map[string]*task{}, groups: map[string]*group{}}
}

// Join watches a task from now on. It refuses one whose group is cut off.
func (w *Watcher) Join(joining Task) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := &task{Task: joining}
	if t.Network != "" {
		g := w.groups[t.Network]
		if g == nil || g.recreated(t.Addrs) {
			g = newGroup(&joining)
			w.groups[g.path] = g
		}
		if g.mustStop(t) {
			return errors.New(cutOff + g.cutBy)
		}
		g.tasks[t.ID], g.unsaved, g.unprobed = t, true, g.unprobed || t.OwnKernel || t.NetAdmin
		g.addServers(readHostDNS().reachable)
		select {
		case w.joined <- struct{}{}: // its rules are noted before a reload can drop them
		default:
		}
	}
	w.tasks[t.ID] = t
	return nil
}

// Leave forgets a task. Call it before Nomad hears of the end and has CNI remove the rules.
func (w *Watcher) Leave(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	t := w.tasks[id]
	if t == nil {
		return
	}
	delete(w.tasks, id)
	if g := w.groups[t.Network]; g != nil {
		delete(g.tasks, id)
		if len(g.tasks) == 0 && g.forwarder != nil {
			g.forwarder.close() // its sockets would keep the namespace alive
			g.forwarder = nil
		}
	}
}

// Servers are the DNS servers that a group's tasks may know. Its fence keeps them all open,
// since many programs read resolv.conf only once.
func (w *Watcher) Servers(network string) []netip.Addr {
	w.mu.Lock()
	defer w.mu.Unlock()
	if g := w.groups[network]; g != nil {
		return slices.Clone(g.Servers)
	}
	return nil
}

// Run watches until ctx ends. control returns nil for a task that doesn't run yet.
func (w *Watcher) Run(ctx context.Context, control func(id string) *Control) {
	tick := time.NewTicker(roundEvery)
	defer tick.Stop()
	for probe := false; ; {
		w.round(ctx, probe, control)
		if !machine.Sleep(ctx, roundPause) {
			return
		}
		select {
		case <-tick.C:
			probe = true
		case <-w.joined:
			probe = false // or many starts would shorten the time that a cut-off task is given
		case <-ctx.Done():
			return
		}
	}
}

func (w *Watcher) round(ctx context.Context, probe bool, control func(id string) *Control) {
	groups, idle := w.beginRound()
	if idle {
		return
	}
	host := readHostDNS()
	if len(groups) > 0 {
		w.cfg.Refence() // allow a new DNS server before any task is given it
	}
	w.followDNS(ctx, host)
	for _, f := range families {
		w.restoreRules(ctx, f, groups)
	}
	if probe {
		w.probe(groups, host.reachable)
	}
	for id, act := range w.endRound() {
		if c := control(id); c != nil && ctx.Err() == nil {
			act(c)
		}
	}
}

// beginRound returns the groups that have tasks, and forgets those that Nomad has removed.
func (w *Watcher) beginRound() (groups []*group, idle bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for path, g := range w.groups {
		if len(g.tasks) > 0 {
			groups, g.restoreErr = append(groups, g), nil
		} else if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			delete(w.groups, path)
		}
	}
	return groups, len(w.tasks) == 0
}

// endRound saves the groups and returns each task's pending action, which the caller runs
// without mu.
func (w *Watcher) endRound() map[string]func(*Control) {
	w.mu.Lock()
	defer w.mu.Unlock()
	acts := map[string]func(*Control){}
	for id, t := range w.tasks {
		reason := ""
		if g := w.groups[t.Network]; g != nil {
			g.save()
			if g.mustStop(t) {
				reason = "stopped: " + cutOff + g.cutBy
			}
		}
		if len(t.notices) > 0 || reason != "" {
			acts[id] = func(c *Control) { w.deliver(t, c, reason) }
		}
	}
	return acts
}

func (w *Watcher) deliver(t *task, c *Control, stopFor string) {
	w.mu.Lock()
	notices := t.notices
	t.notices = nil
	w.mu.Unlock()
	for _, text := range notices {
		c.Notify(text)
	}
	if stopFor != "" {
		c.Stop(stopFor)
	}
}

func (g *group) notify(text string) {
	for _, t := range g.tasks {
		t.notify(text)
	}
}
