package enforce

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	orphansEvery = 3 * time.Second
	// orphanMargin is added to a task's time to stop, for Nomad's client and the host's last record.
	orphanMargin = 15 * time.Second
	// forgottenGrace is how long a task may run whose allocation Nomad no longer has, as after a restore.
	forgottenGrace = 10 * time.Minute
	// askAgain is the time between two questions about a task that Nomad still wants, such as a poststop task.
	askAgain = time.Minute
	// connectedWithin is how lately a host must have sent a heartbeat. The leases of other hosts are lostHosts' work.
	connectedWithin = 5 * time.Second
)

// Mirror is this server's copy of Nomad's state.
type Mirror interface {
	SyncIfOlder(ctx context.Context, age time.Duration) error
	Runs(allocID string) bool
	HasSuccessor(allocID string) bool
}

// Wants asks Nomad about one task; see nomad.Client.Unwanted.
type Wants interface {
	Unwanted(ctx context.Context, allocID, task string) (_ nomad.StopTime, unwanted bool, _ error)
}

// Orphans closes the leases of tasks that outlive their allocations on connected hosts (rule U11). Their
// Nomad client may be dead, or their supplier may want more pay. A closed lease makes hostd stop its task.
type Orphans struct {
	Node   Node
	Mirror Mirror
	Nomad  Wants
	Heard  func(host uint32) (silent time.Duration, ever bool)
	Log    *slog.Logger
}

// orphan is an open lease whose allocation doesn't run.
type orphan struct {
	since   time.Time // it was first seen so, plus the time for which its host was unreachable
	nextAsk time.Time
	away    time.Time // of the last round, if its host was unreachable then
}

// Run is a duty of the leader.
func (o *Orphans) Run(ctx context.Context) {
	known := map[ledger.LeaseID]orphan{}
	for {
		select {
		case <-time.After(orphansEvery):
		case <-ctx.Done():
			return
		}
		var err error
		known, err = o.round(ctx, known)
		if err != nil {
			o.Log.DebugContext(ctx, "can't look for tasks that outlive their allocations", "error", err) // `joule status` reports Nomad's state
		}
	}
}

// round returns the orphans that remain. Without a current view of Nomad it forgets them all, so
// that hosts get their whole time after an outage.
func (o *Orphans) round(ctx context.Context, known map[ledger.LeaseID]orphan) (map[ledger.LeaseID]orphan, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := o.Mirror.SyncIfOlder(ctx, orphansEvery); err != nil {
		return nil, err
	}
	leases, err := o.candidates(ctx)
	if err != nil {
		return nil, err
	}
	remaining := map[ledger.LeaseID]orphan{}
	for i := range leases {
		lease := &leases[i]
		state, seen := known[lease.ID]
		if !seen {
			state = orphan{since: time.Now(), nextAsk: time.Now().Add(orphanMargin)}
		}
		if !state.away.IsZero() { // its time stood still, but a host can't start it again by missing heartbeats
			pause := time.Since(state.away)
			state = orphan{since: state.since.Add(pause), nextAsk: state.nextAsk.Add(pause)}
		}
		if !o.isConnected(lease.Host) {
			state.away = time.Now()
		} else if !time.Now().Before(state.nextAsk) {
			err = errors.Join(err, o.judge(ctx, lease, &state))
		}
		remaining[lease.ID] = state
	}
	return remaining, err
}

// candidates returns the open leases whose allocations don't run.
func (o *Orphans) candidates(ctx context.Context) (found []ledger.Lease, err error) {
	var part []ledger.Lease
	for id, more := ledger.LeaseID(0), true; more && err == nil; {
		part = part[:0]
		err = o.Node.Read(ctx, func(l *ledger.Ledger) error {
			for range leasesPerRead {
				id, more = l.NextOpenLease(id)
				if !more {
					break
				}
				lease, _ := l.Lease(id)
				part = append(part, lease)
			}
			return nil
		})
		for i := range part {
			if !o.Mirror.Runs(part[i].Alloc) {
				found = append(found, part[i])
			}
		}
	}
	return found, err
}

func (o *Orphans) isConnected(host ledger.HostID) bool {
	silent, ever := o.Heard(uint32(host))
	return ever && silent < connectedWithin
}

// judge asks Nomad, and closes the lease if its task has had its time to stop.
func (o *Orphans) judge(ctx context.Context, lease *ledger.Lease, state *orphan) error {
	stop, unwanted, err := o.Nomad.Unwanted(ctx, lease.Alloc, lease.Task)
	limit := stop.Stopping + orphanMargin
	switch {
	case errors.Is(err, nomad.ErrNoAllocation):
		limit = forgottenGrace
	case err != nil:
		return err
	case !unwanted:
		*state = orphan{since: time.Now(), nextAsk: time.Now().Add(askAgain)}
		return nil
	case lease.Slot != 0 && o.Mirror.HasSuccessor(lease.Alloc):
		limit += stop.Handover
	}
	if due := state.since.Add(limit); time.Now().Before(due) {
		state.nextAsk = due
		return nil
	}
	o.Log.WarnContext(ctx, "a task has outlived its allocation: its lease is closed", "lease", lease.ID, "allocation", lease.Alloc)
	closing := &ledger.CloseLease{Lease: lease.ID, Reason: ledger.CloseOperator}
	res, err := o.Node.Submit(ctx, ledger.Envelope{Key: fmt.Sprintf("enforce/close/%d", lease.ID), Command: closing})
	if err != nil || res.Code == ledger.CodeClosed { // it has ended meanwhile
		return err
	}
	return res.Err()
}
