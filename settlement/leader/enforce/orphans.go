package enforce

import (
	"context"
	"crypto/rand"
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
	// unreachableGrace is how much longer a task is paid whose host may not have heard of its stop.
	unreachableGrace = 2 * time.Minute
	// connectedWithin is how lately a host must have sent this server a heartbeat.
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

// Orphans ends the pay of tasks that outlive their allocations (rule U11). Their Nomad client may be dead,
// or their supplier may want more pay.
//
// Each such lease gets a deadline in the ledger, which holds whenever and wherever its host reports. The
// lease stays open until the host has had time to hand in its records. Closing it makes hostd stop the task.
type Orphans struct {
	Node   Node
	Mirror Mirror
	Nomad  Wants
	Heard  func(host uint32) (silent time.Duration, ever bool)
	Log    *slog.Logger

	// IsCutOff reports whether an allocation's node takes no work, or is purged. Package runwait gives such runs a deadline. It may be nil.
	IsCutOff func(allocID string) bool

	lastSeqs map[ledger.LeaseID]uint64 // of the leases with refused time, in the last round
}

// orphan is an open lease whose allocation doesn't run.
type orphan struct {
	since   time.Time // it was first seen so
	billed  uint64    // its milliseconds by then
	nextAsk time.Time
	limit   time.Duration // its time to stop; 0: Nomad wasn't asked yet

	seen         time.Time // in the last round
	connected    bool      // its host was then
	connectedFor time.Duration
}

func newOrphan(lease *ledger.Lease, askIn time.Duration) orphan {
	return orphan{since: time.Now(), billed: billedMs(lease), nextAsk: time.Now().Add(askIn), seen: time.Now()}
}

func billedMs(lease *ledger.Lease) uint64 { return lease.Billed.WallMs + lease.Standby.WallMs }

// used returns how much of its time to stop the task has had. A connected host may be handing in old
// records, so its connection counts. For any other host, the time that was billed counts.
func (s *orphan) used(lease *ledger.Lease) time.Duration {
	if s.connected {
		return s.connectedFor
	}
	billed := time.Duration(billedMs(lease)-s.billed) * time.Millisecond
	return max(s.connectedFor, min(billed, time.Since(s.since)))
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
// that no lease is closed before its host has had its whole time after an outage.
func (o *Orphans) round(ctx context.Context, known map[ledger.LeaseID]orphan) (map[ledger.LeaseID]orphan, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	if err := o.Mirror.SyncIfOlder(ctx, orphansEvery); err != nil {
		return nil, err
	}
	leases, revived, err := o.candidates(ctx)
	if err != nil {
		return nil, err
	}
	for _, id := range revived {
		err = errors.Join(err, o.setDeadline(ctx, id, 0))
	}
	remaining := map[ledger.LeaseID]orphan{}
	for i := range leases {
		lease := &leases[i]
		state, seen := known[lease.ID]
		if !seen {
			state = newOrphan(lease, orphanMargin)
		}
		if state.connected {
			state.connectedFor += time.Since(state.seen)
		}
		state.seen, state.connected = time.Now(), o.isConnected(lease.Host)
		if !time.Now().Before(state.nextAsk) && state.used(lease) >= state.limit {
			err = errors.Join(err, o.judge(ctx, lease, &state))
		}
		remaining[lease.ID] = state
	}
	return remaining, err
}

// candidates returns the open leases whose allocations don't run. revived are those with a deadline whose
// allocations run again, as after a restore of Nomad.
func (o *Orphans) candidates(ctx context.Context) (found []ledger.Lease, revived []ledger.LeaseID, err error) {
	var part []ledger.Lease
	lastSeqs := map[ledger.LeaseID]uint64{}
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
			} else if part[i].Deadline != 0 && !o.waitsForHost(&part[i]) {
				revived = append(revived, part[i].ID)
			}
			if part[i].Refused.WallMs > 0 {
				lastSeqs[part[i].ID] = part[i].LastSeq
			}
		}
	}
	o.lastSeqs = lastSeqs
	return found, revived, err
}

func (o *Orphans) waitsForHost(lease *ledger.Lease) bool {
	// The host may reach only another server. Refused time alone proves nothing, since it can be left from an earlier outage.
	hasReported := lease.Refused.WallMs > 0 && lease.LastSeq != o.lastSeqs[lease.ID]
	isBack := o.isConnected(lease.Host) || hasReported
	return !isBack && o.IsCutOff != nil && o.IsCutOff(lease.Alloc)
}

func (o *Orphans) isConnected(host ledger.HostID) bool {
	silent, ever := o.Heard(uint32(host))
	return ever && silent < connectedWithin
}

// judge asks Nomad. It closes the lease if its task has had its time to stop, and otherwise sets its deadline.
func (o *Orphans) judge(ctx context.Context, lease *ledger.Lease, state *orphan) error {
	stop, unwanted, err := o.Nomad.Unwanted(ctx, lease.Alloc, lease.Task)
	limit := stop.Stopping + orphanMargin
	mayLackHandover := false // an earlier leader may have set the deadline before there was a successor
	switch {
	case errors.Is(err, nomad.ErrNoAllocation):
		limit = forgottenGrace
	case err != nil:
		return err
	case !unwanted:
		*state = newOrphan(lease, askAgain)
		if lease.Deadline != 0 {
			return o.setDeadline(ctx, lease.ID, 0)
		}
		return nil
	case lease.Slot != 0 && o.Mirror.HasSuccessor(lease.Alloc):
		limit += stop.Handover
		mayLackHandover = state.limit == 0 && ledger.Time(time.Now().UnixMilli()) < lease.Deadline
	}
	if state.used(lease) >= limit {
		return o.close(ctx, lease)
	}
	gotMoreTime := state.limit != 0 && limit > state.limit
	if lease.Deadline == 0 || gotMoreTime || mayLackHandover {
		// At least a millisecond is left, because 0 would lift the deadline.
		left := max(limit+unreachableGrace-time.Since(state.since), time.Millisecond)
		if err := o.setDeadline(ctx, lease.ID, left); err != nil {
			state.nextAsk = time.Now().Add(orphanMargin)
			return err
		}
	}
	state.limit = limit
	return nil
}

// setDeadline ends a lease's paid time after so long, or lifts its deadline for 0. Its key is random, because a deadline can
// be set, lifted and set again. The ledger would take a fixed key for a repeat, and keep the old deadline (rule M7).
func (o *Orphans) setDeadline(ctx context.Context, id ledger.LeaseID, left time.Duration) error {
	return o.submit(ctx, rand.Text(), &ledger.SetLeaseDeadline{Lease: id, Ms: uint64(left.Milliseconds())})
}

func (o *Orphans) close(ctx context.Context, lease *ledger.Lease) error {
	o.Log.WarnContext(ctx, "a task has outlived its allocation: its lease is closed", "lease", lease.ID, "allocation", lease.Alloc)
	var reason ledger.CloseReason
	err := o.Node.Read(ctx, func(l *ledger.Ledger) error {
		reason = orphansReason(l.Revision(), lease)
		return nil
	})
	if err != nil {
		return err
	}
	return o.submit(ctx, fmt.Sprintf("enforce/orphan/%d", lease.ID), &ledger.CloseLease{Lease: lease.ID, Reason: reason})
}

// orphansReason blames no operator, since Nomad has stopped the task, usually for its customer.
func orphansReason(revision ledger.Revision, lease *ledger.Lease) ledger.CloseReason {
	switch {
	case lease.Slot == 0:
		return ledger.CloseFinished
	case revision >= ledger.RevisionUndo: // witnesses would take a finished holder for gone, and not wait for its slot lease to expire
		return ledger.CloseUnwanted
	}
	return ledger.CloseOperator // during an upgrade, older servers know no better reason
}

func (o *Orphans) submit(ctx context.Context, key string, cmd ledger.Command) error {
	res, err := o.Node.Submit(ctx, ledger.Envelope{Key: key, Command: cmd})
	if err != nil || res.Code == ledger.CodeClosed { // the lease has ended meanwhile
		return err
	}
	return res.Err()
}
