package services

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// JobSource tells a directory of services that have no task, and so no lease to be found by.
type JobSource struct {
	// Next waits until a job may have changed, and returns all groups with a service.
	Next   func(context.Context) ([]nomad.Group, error)
	Submit func(context.Context, ledger.Envelope) (ledger.Result, error)
}

// The pause between two lists of jobs grows with their number, so that a busy Nomad isn't
// asked for long lists all the time.
const (
	listPause       = 100 * time.Millisecond
	listPausePerJob = time.Millisecond
)

// FollowJobs makes the directory list each service for as long as its job exists, even
// without tasks. Call it before Run.
func (d *Directory) FollowJobs(src *JobSource) { d.source = src }

// listJobs hands each list of jobs to Run, until ctx ends.
func (d *Directory) listJobs(ctx context.Context) {
	var groups []nomad.Group
	for failing := false; ; {
		pause := retryAfter
		next, err := d.source.Next(ctx)
		if err == nil {
			groups, pause = next, listPause+time.Duration(len(next))*listPausePerJob
			select {
			case <-d.toOpen: // outdated
			default:
			}
			d.toOpen <- groups
		} else if !failing && ctx.Err() == nil {
			d.log.LogAttrs(ctx, slog.LevelWarn, "Nomad doesn't list its jobs: meanwhile a new service is known only from its first task on", slog.Any("error", err))
		}
		failing = err != nil
		select {
		case d.lists <- groups:
		case <-ctx.Done():
			return
		}
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return
		}
	}
}

// OpenPools is a duty of the leader: it opens a pool in the ledger for each listed service that
// has none, so that a request can wake a job without tasks. Failures are retried with the next list.
func (d *Directory) OpenPools(ctx context.Context) {
	for {
		select {
		case groups := <-d.toOpen:
			d.openMissing(ctx, groups)
		case <-ctx.Done():
			return
		}
	}
}

func (d *Directory) openMissing(ctx context.Context, groups []nomad.Group) {
	var missing []*ledger.OpenPool
	_ = d.ledger.ReadHere(func(l *ledger.Ledger) {
		for _, g := range groups {
			s := g.Serves
			if id, customer := l.PoolOfGroup(s.Namespace, s.Job, s.Group); id != 0 || customer == 0 || s.Active == 0 || max(len(s.Job), len(s.Group)) > ledger.NomadNameBytesMax {
				continue
			}
			cmd := &ledger.OpenPool{Namespace: s.Namespace, Job: s.Job, Group: s.Group, Slots: s.Active}
			if g.Count == 0 && s.Scaling != nil {
				cmd.Slots = 0
			}
			missing = append(missing, cmd)
		}
	})
	for _, cmd := range missing {
		if _, err := d.source.Submit(ctx, ledger.Envelope{Key: rand.Text(), Command: cmd}); err != nil {
			d.log.LogAttrs(ctx, slog.LevelDebug, "a pool isn't opened yet", slog.String("job", cmd.Job), slog.Any("error", err))
			return
		}
	}
}

// matchJobs takes note of the pools of listed groups, after a new list or a new pool.
func (d *Directory) matchJobs(l *ledger.Ledger, now time.Time) {
	if d.matched == l.PoolCount() {
		return
	}
	d.matched = l.PoolCount()
	listed := make(map[ledger.PoolID]nomad.Group, len(d.groups))
	for _, g := range d.groups {
		if id, _ := l.PoolOfGroup(g.Serves.Namespace, g.Serves.Job, g.Serves.Group); id != 0 {
			listed[id] = g
			if d.pools[id] == nil {
				d.pools[id] = &pool{}
			}
		}
	}
	for id, p := range d.pools {
		if p.listed.Index != listed[id].Index { // its job is new, has changed or has ended
			p.listed, p.changedAt, p.due = listed[id], now, now
		}
	}
}
