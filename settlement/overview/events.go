package overview

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Events returns what happened lately to a customer's job, or with "" to all. They come from the
// ledger and the journal, so every server has the same.
func (o *Overview) Events(ctx context.Context, customer, job string) (*joulev1.ListEventsResponse, error) {
	c, err := o.customer(ctx, customer)
	if err != nil {
		return nil, err
	}
	return o.eventsOf(ctx, c.ID, job)
}

func (o *Overview) eventsOf(ctx context.Context, customer ledger.CustomerID, job string) (_ *joulev1.ListEventsResponse, err error) {
	var incidents []ledger.Incident
	if err := o.src.Node.ReadHere(func(l *ledger.Ledger) { incidents = l.Incidents(customer, job) }); err != nil {
		return nil, err
	}
	whys := map[ledger.Incident]ledger.MoveReason{}
	for _, in := range incidents {
		if whys[in], err = o.reasons.of(ctx, o.src.History, in); err != nil {
			return nil, err
		}
	}
	out := &joulev1.ListEventsResponse{}
	return out, each(ctx, o, incidents, func(l *ledger.Ledger, in ledger.Incident) {
		if whys[in] == ledger.MoveStarting { // nothing had run yet
			return
		}
		le, _ := l.Lease(in.Lease)
		e := &joulev1.Event{UnixMs: int64(in.At), Job: le.Job}
		if in.Epoch == 0 {
			e.Text = describeClose(l, &le)
		} else {
			e.Text, e.Failover = describeMove(l, in, whys[in]), whys[in].Side() != ledger.SideNone && in.From != 0 && in.From != in.Lease
		}
		out.Events = append(out.Events, e)
	})
}

func hostOf(l *ledger.Ledger, lease ledger.LeaseID) string {
	at, _ := l.Place(lease)
	host, _ := l.HostByID(at.Host)
	return host.Name
}

func describeClose(l *ledger.Ledger, le *ledger.Lease) string {
	host := hostOf(l, le.ID)
	switch le.Reason {
	case ledger.CloseHostLost:
		return "lost a task on " + host + ": the host stayed offline. The time after its last report isn't charged."
	case ledger.CloseOperator:
		return "was stopped on " + host + " by an operator."
	}
	return "was stopped on " + host + ": " + whatRanOut(l, le) + "."
}

var causes = map[ledger.MoveReason]string{
	ledger.MoveHostSilent: "the host went offline",
	ledger.MoveTaskEnded:  "the task ended",
	ledger.MoveNotReady:   "the task failed its readiness check",
	ledger.MoveLeaving:    "the task was about to be stopped",
	ledger.MovePromoted:   "somebody asked for it",
	ledger.MoveDrill:      "it was a drill",
	ledger.MoveCheaper:    "it serves for less there",
	ledger.MoveSpread:     "this spreads it over more hosts and suppliers",
}

var bearers = map[ledger.FaultSide]string{
	ledger.SideSupplier: "The supplier is responsible.",
	ledger.SideWorkload: "The cause is in the job.",
}

func describeMove(l *ledger.Ledger, in ledger.Incident, why ledger.MoveReason) string {
	to, gap := hostOf(l, in.Lease), durations.Rough(between(in.Until, in.At))
	switch {
	case why == ledger.MoveNeeded || in.From == 0:
		return "grew by a task on " + to + ", which had been a standby."
	case in.From == in.Lease:
		return fmt.Sprintf("resumed on %s after a gap of %s, which isn't charged.", to, gap)
	}
	cause, bearer := causes[why], bearers[why.Side()]
	if from, _ := l.Lease(in.From); why.Side() == ledger.SideWorkload && lostItsCard(&from) {
		cause, bearer = "its GPU failed", ""
	}
	moved := join(": ", "moved from "+hostOf(l, in.From)+" to "+to, cause)
	if why.Side() == ledger.SideNone && between(in.Until, in.At) < 100*time.Millisecond {
		return moved + "."
	}
	return join(" ", fmt.Sprintf("%s. The gap of %s isn't charged.", moved, gap), bearer)
}

// moveReasons remembers why slots moved, since that takes a read of the journal and never changes.
type moveReasons struct {
	mu    sync.Mutex
	known map[ledger.Incident]ledger.MoveReason
}

const reasonsMax = 50_000

func (m *moveReasons) of(ctx context.Context, history History, in ledger.Incident) (ledger.MoveReason, error) {
	m.mu.Lock()
	why, ok := m.known[in]
	m.mu.Unlock()
	if ok || in.Epoch == 0 {
		return why, nil
	}
	entries, err := history.EntriesOfLease(ctx, in.Lease, journal.Range{From: in.At, To: in.At + 1})
	for i := range entries {
		if moved, ok := entries[i].Fact.(*ledger.SlotMoved); ok && moved.Epoch == in.Epoch {
			m.remember(in, moved.Why)
			return moved.Why, nil
		}
	}
	return ledger.MoveUnsaid, err
}

func (m *moveReasons) remember(in ledger.Incident, why ledger.MoveReason) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.known == nil || len(m.known) >= reasonsMax {
		m.known = map[ledger.Incident]ledger.MoveReason{}
	}
	m.known[in] = why
}
