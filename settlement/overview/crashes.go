package overview

import (
	"context"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// A job whose tasks fail so often in so short a time needs a look, though standbys hide it from users.
const (
	crashesOften = 3
	crashWindow  = 10 * time.Minute
)

// lostItsCard reports whether a card has died under a lease's task. The journal only says that the task has ended.
func lostItsCard(le *ledger.Lease) bool { return le.Quality&ledger.QualityGPULost != 0 }

// countCrashes counts each job's recent failovers whose cause was its own.
func (o *Overview) countCrashes(ctx context.Context, w *workload) error {
	jobOf := map[ledger.Incident]*job{}
	if err := o.src.Node.ReadHere(func(l *ledger.Ledger) {
		for _, in := range l.Incidents(ledger.CustomerID(w.customer.Id), "") {
			if between(in.At, w.now) >= crashWindow {
				continue
			}
			le, _ := l.Lease(in.Lease)
			from, _ := l.Lease(in.From) // a task that the servers stopped, as for money, hasn't failed
			if w.jobs[le.Job] != nil && from.StopAsked == ledger.CloseNone && from.Reason != ledger.CloseFunds && !lostItsCard(&from) {
				jobOf[in] = w.jobs[le.Job]
			}
		}
	}); err != nil {
		return err
	}
	for in, j := range jobOf {
		// A journal that can't be read leaves the reason unsaid, which is no cause to fail the overview.
		if why, _ := o.reasons.of(ctx, o.src.History, in); why.Side() == ledger.SideWorkload {
			j.crashes++
		}
	}
	return nil
}
