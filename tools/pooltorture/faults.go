package pooltorture

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/driver/hostapi"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/tools/pooltorture/beat"
	"github.com/joulecloud/joule/tools/pooltorture/check"
)

// kind is a type of fault.
type kind struct {
	name    string
	weight  int
	servers bool // it hits servers, not hosts
	targets int  // number of targets
	parts   []part
	maxSpan time.Duration // longest duration; the shortest is 0.1 s, and short ones are likelier
	// keepsTerms means that the fault doesn't disturb heartbeats, so it excuses nothing beyond the end of a
	// task.
	keepsTerms bool
	do         func(ctx context.Context, r *run, p *plan, t []*target) error
	// after waits until the targets can be broken again.
	after func(ctx context.Context, t *target) error
}

const (
	shortSpan = 8 * time.Second
	longSpan  = 30 * time.Second
)

var kinds = []kind{
	{name: "power", weight: 2, targets: 1, parts: []part{hostd, agent}, maxSpan: longSpan, do: power, after: awaitRestart},
	{name: "network", weight: 5, targets: 1, parts: []part{link}, maxSpan: 15 * time.Second, do: cut},
	{name: "slow network", weight: 1, targets: 1, parts: []part{link}, maxSpan: shortSpan, do: delay},
	{name: "hostd hangs", weight: 4, targets: 1, parts: []part{hostd}, maxSpan: longSpan, do: hang},
	{name: "hostd starves", weight: 1, targets: 1, parts: []part{hostd}, maxSpan: shortSpan, do: starve},
	{name: "hostd killed", weight: 3, targets: 1, parts: []part{hostd}, do: killHostd},
	{name: "agent killed", weight: 1, targets: 1, parts: []part{agent}, maxSpan: shortSpan, keepsTerms: true, do: killAgent},
	{name: "plugin killed", weight: 2, targets: 1, parts: []part{agent}, keepsTerms: true, do: killPlugin},
	{name: "task ends", weight: 3, targets: 1, parts: []part{hostd}, keepsTerms: true, do: endTask},
	{name: "task isn't ready", weight: 1, targets: 1, parts: []part{hostd}, maxSpan: shortSpan, keepsTerms: true, do: unready},
	{name: "most hosts gone", weight: 1, targets: 4, parts: []part{link}, maxSpan: shortSpan, do: cut},
	{name: "server cut off", weight: 3, servers: true, targets: 1, parts: []part{link}, maxSpan: 15 * time.Second, do: cut},
	{name: "server killed", weight: 2, servers: true, targets: 1, parts: []part{process}, maxSpan: shortSpan, do: killServers},
	{name: "server pauses", weight: 3, servers: true, targets: 1, parts: []part{process}, maxSpan: longSpan, do: stopServer},
	{name: leaderKilled, weight: 2, servers: true, targets: 1, parts: []part{process}, maxSpan: shortSpan, do: killServers},
	{name: "all servers killed", weight: 1, servers: true, targets: 3, parts: []part{process}, maxSpan: time.Second, do: killServers},
}

const leaderKilled = "leader killed"

// plan is one fault as drawn from the seed.
type plan struct {
	n            int
	kind         *kind
	host, server int
	span         time.Duration
	way          int           // which direction is cut, which task ends
	after        time.Duration // to the next fault
}

func newPlan(rng *rand.Rand, n int) plan {
	sum := 0
	for _, k := range kinds {
		sum += k.weight
	}
	p := plan{n: n, host: rng.IntN(hostCount), server: rng.IntN(3), way: rng.IntN(3), after: time.Duration(rng.Int64N(int64(betweenMax)))}
	share, at := rng.Float64(), rng.IntN(sum)
	for i := range kinds {
		at -= kinds[i].weight
		if at < 0 {
			p.kind = &kinds[i]
			break
		}
	}
	if maxSpan := p.kind.maxSpan.Seconds(); maxSpan > 0 {
		p.span = time.Duration(0.1 * math.Pow(maxSpan/0.1, share) * float64(time.Second)).Round(time.Millisecond)
	}
	return p
}

// inject carries out a fault, records it, and returns a line for the log.
func (r *run) inject(ctx context.Context, p *plan, hit []*target) string {
	from := clock()
	err := p.kind.do(ctx, r, p, hit)
	until := clock()
	var names []string
	r.mu.Lock()
	for _, t := range hit {
		names = append(names, t.name)
		f := check.Fault{What: p.kind.name, From: from, Until: until}
		switch {
		case p.kind.servers:
			f.Server = t.name
		case !p.kind.keepsTerms:
			f.Host = t.name
		}
		r.faults = append(r.faults, f)
	}
	r.counts[p.kind.name]++
	r.mu.Unlock()
	for _, t := range hit {
		if p.kind.after != nil {
			err = errors.Join(err, p.kind.after(ctx, t))
		}
	}
	what := fmt.Sprintf("%4d  %s: %s for %.1f s", p.n, strings.Join(names, ", "), p.describe(), (until - from).Seconds())
	if err != nil {
		what += " (" + strings.ReplaceAll(err.Error(), "\n", ": ") + ")"
	}
	return what
}

// describe returns the fault's name, with the direction of a cut.
func (p *plan) describe() string {
	if p.kind.parts[0] != link || p.kind.name == "slow network" {
		return p.kind.name
	}
	return p.kind.name + [...]string{"", ", unheard", ", deaf"}[p.way]
}

func power(ctx context.Context, _ *run, p *plan, hit []*target) error {
	h := hit[0].host
	if err := h.PowerOff(); err != nil {
		return err
	}
	demo.Sleep(ctx, p.span)
	return h.Agent.Start()
}

func awaitRestart(ctx context.Context, t *target) error { return t.awaitHostd(ctx, 0) }

// cut blocks the targets' links in one direction or in both.
func cut(ctx context.Context, _ *run, p *plan, hit []*target) error {
	for _, t := range hit {
		t.link().Set(p.way == 2, p.way == 1)
	}
	demo.Sleep(ctx, p.span)
	for _, t := range hit {
		t.link().Set(true, true)
	}
	return nil
}

func delay(ctx context.Context, _ *run, p *plan, hit []*target) error {
	hit[0].link().Delay(time.Duration(20+100*p.way) * time.Millisecond)
	demo.Sleep(ctx, p.span)
	hit[0].link().Delay(0)
	return nil
}

func hang(ctx context.Context, _ *run, p *plan, hit []*target) error {
	pid, err := hit[0].hostdPid(ctx)
	if err != nil {
		return err
	}
	if err := kill(pid, syscall.SIGSTOP); err != nil {
		return err
	}
	demo.Sleep(ctx, p.span)
	return kill(pid, syscall.SIGCONT)
}

// starve lets hostd run only a fifth of the time.
func starve(ctx context.Context, _ *run, p *plan, hit []*target) error {
	pid, err := hit[0].hostdPid(ctx)
	for end := clock() + p.span; err == nil && clock() < end; {
		err = kill(pid, syscall.SIGSTOP)
		demo.Sleep(ctx, 80*time.Millisecond)
		err = errors.Join(err, kill(pid, syscall.SIGCONT))
		demo.Sleep(ctx, 20*time.Millisecond)
	}
	return err
}

func killHostd(ctx context.Context, _ *run, _ *plan, hit []*target) error {
	pid, err := hit[0].hostdPid(ctx)
	if err == nil {
		err = kill(pid, syscall.SIGKILL)
	}
	if err != nil {
		return err
	}
	return hit[0].awaitHostd(ctx, pid)
}

func killAgent(ctx context.Context, _ *run, p *plan, hit []*target) error {
	if err := hit[0].host.Agent.Kill(); err != nil {
		return err
	}
	demo.Sleep(ctx, p.span)
	return hit[0].host.Agent.Start()
}

func killPlugin(_ context.Context, _ *run, _ *plan, hit []*target) error {
	pid, err := hit[0].pluginPid()
	if err != nil {
		return err
	}
	return kill(pid, syscall.SIGKILL)
}

// task picks one of the host's tasks, preferring an active one to a standby.
func (t *target) task(ctx context.Context, way int) (*hostapi.TaskStatus, error) {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	tasks, err := t.host.Hostd().Tasks(ctx)
	if err != nil {
		return nil, err
	}
	var best *hostapi.TaskStatus
	for i := range tasks {
		s := &tasks[(i+way)%len(tasks)]
		if s.Exit == nil && s.Pid > 0 && (best == nil || best.Standby && !s.Standby) {
			best = s
		}
	}
	if best == nil {
		return nil, errors.New("it has no task")
	}
	return best, nil
}

func endTask(ctx context.Context, _ *run, p *plan, hit []*target) error {
	s, err := hit[0].task(ctx, p.way)
	if err != nil {
		return err
	}
	return kill(s.Pid, syscall.SIGKILL)
}

// unreadyAfter is how long a task must fail its readiness check to count as unready.
const unreadyAfter = 4 * time.Second

func unready(ctx context.Context, r *run, p *plan, hit []*target) error {
	s, err := hit[0].task(ctx, p.way)
	if err != nil {
		return err
	}
	alloc, _, _ := strings.Cut(s.ID, "/")
	path := beat.UnreadyFile(filepath.Join(r.Out, RecordDir, check.BeatsDir), alloc)
	if err := os.WriteFile(path, nil, 0o644); err != nil {
		return err
	}
	demo.Sleep(ctx, unreadyAfter+p.span)
	return os.Remove(path)
}

func killServers(ctx context.Context, _ *run, p *plan, hit []*target) (err error) {
	for _, t := range hit {
		err = errors.Join(err, t.server.Kill())
	}
	demo.Sleep(ctx, p.span)
	for _, t := range hit {
		err = errors.Join(err, t.server.Start())
	}
	return err
}

func stopServer(ctx context.Context, _ *run, p *plan, hit []*target) error {
	if err := hit[0].server.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	demo.Sleep(ctx, p.span)
	return hit[0].server.Signal(syscall.SIGCONT)
}

// leader returns the index of the leading server, or otherwise if none is found.
func (r *run) leader(ctx context.Context, otherwise int) int {
	for i, s := range r.cluster.Servers {
		ctx, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
		st, err := s.API.GetStatus(ctx, &joulev1.GetStatusRequest{})
		cancel()
		if err == nil && st.Leader {
			return i
		}
	}
	return otherwise
}
