package enforce

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/virtualtime"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// orphanWorld has one lease. Times count from its start.
type orphanWorld struct {
	ledger *ledger.Ledger
	began  time.Time

	runs, wanted, forgotten bool
	successor, stutters     bool
	hasOldServer, isCutOff  bool
	slots                   uint16
	hostBack, nomadBack     time.Duration
	runsAgain               time.Duration // 0: never
	closedAt                time.Duration
}

func (w *orphanWorld) Read(_ context.Context, fn func(*ledger.Ledger) error) error {
	return fn(w.ledger)
}

func (w *orphanWorld) Submit(_ context.Context, env ledger.Envelope) (ledger.Result, error) {
	if _, closes := env.Command.(*ledger.CloseLease); closes {
		w.closedAt = time.Since(w.began)
	}
	return w.ledger.Apply(ledger.Time(time.Now().UnixMilli()), &env), nil
}

func (w *orphanWorld) SyncIfOlder(context.Context, time.Duration) error {
	if time.Since(w.began) < w.nomadBack {
		return nomad.ErrUnreachable
	}
	return nil
}

func (w *orphanWorld) Runs(string) bool {
	return w.runs || w.runsAgain != 0 && time.Since(w.began) >= w.runsAgain
}

func (w *orphanWorld) HasSuccessor(string) bool { return w.successor }

func (w *orphanWorld) Unwanted(context.Context, string, string) (nomad.StopTime, bool, error) {
	if w.forgotten {
		return nomad.StopTime{}, false, nomad.ErrNoAllocation
	}
	return nomad.StopTime{Stopping: time.Minute, Handover: 5 * time.Minute}, !w.wanted, nil
}

func (w *orphanWorld) heard(uint32) (time.Duration, bool) {
	if since := time.Since(w.began); since < w.hostBack {
		return since + connectedWithin, true
	}
	if w.stutters && time.Since(w.began)/(5*orphansEvery)%2 == 1 {
		return connectedWithin, true
	}
	return 0, true
}

// runForADay opens the lease, and runs the duty.
func (w *orphanWorld) runForADay(t *testing.T) {
	w.ledger, w.began = ledger.New(), time.Now()
	if !w.hasOldServer {
		_, _ = w.Submit(t.Context(), ledger.Envelope{Command: ledger.RevisionUndo.Command()}) // the lease's reason shows the result
	}
	for _, cmd := range []ledger.Command{
		&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD},
		&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e12, Ref: "p"},
		&ledger.SetRate{NUSDPerJoule: 1e9},
		&ledger.CreateSupplier{Name: "lab"},
		&ledger.EnrollHost{Name: "h1", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}},
		&ledger.SetOffer{Host: "h1", Prices: ledger.Prices{Base: 1e9}},
		&ledger.OpenLease{Host: "h1", Namespace: "acme", Job: "j", Group: "g", Task: "t", Alloc: "a", Invocation: "i", Slots: w.slots},
	} {
		res, _ := w.Submit(t.Context(), ledger.Envelope{Key: rand.Text(), Command: cmd})
		if res.Err() != nil {
			t.Fatal(res.Err())
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
	defer cancel()
	var running sync.WaitGroup
	running.Go(func() {
		(&Orphans{Node: w, Mirror: w, Nomad: w, Heard: w.heard, IsCutOff: func(string) bool { return w.isCutOff }, Log: slog.New(slog.DiscardHandler)}).Run(ctx)
	})
	running.Wait()
}

func TestU11_ATaskIsNotPaidLongAfterItsAllocation(t *testing.T) {
	const toStop = time.Minute + orphanMargin
	for name, tc := range map[string]struct {
		world orphanWorld
		want  time.Duration // 0: never
	}{
		"it runs":                          {orphanWorld{runs: true}, 0},
		"it is a poststop task":            {orphanWorld{wanted: true}, 0},
		"it should have stopped":           {orphanWorld{}, toStop},
		"it holds a slot for a successor":  {orphanWorld{slots: 1, successor: true}, toStop + 5*time.Minute},
		"it holds a slot of a stopped job": {orphanWorld{slots: 1}, toStop},
		"Nomad has lost its allocation":    {orphanWorld{forgotten: true}, forgottenGrace},
		"its host has records to hand in":  {orphanWorld{hostBack: time.Hour}, time.Hour + toStop},
		"its host is away half the time":   {orphanWorld{stutters: true}, 2 * toStop},
		"its client couldn't hear of that": {orphanWorld{nomadBack: time.Hour}, time.Hour + toStop},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				w := &tc.world
				w.runForADay(t)
				if w.closedAt < tc.want || w.closedAt > tc.want+2*orphansEvery || tc.want == 0 && w.closedAt != 0 {
					t.Errorf("the lease was closed after %s, want %s", w.closedAt, tc.want)
				}
				if w.ledger.OffenceCount() > 0 {
					t.Error("the supplier is blamed")
				}
			})
		})
	}
}

func TestU11_AnUnreachableHostsLeaseGetsADeadline(t *testing.T) {
	for name, tc := range map[string]struct {
		world orphanWorld
		want  time.Duration // 0: none
	}{
		"it should have stopped":        {orphanWorld{}, time.Minute + orphanMargin + unreachableGrace},
		"Nomad has lost its allocation": {orphanWorld{forgotten: true}, forgottenGrace + unreachableGrace},
		"it is a poststop task":         {orphanWorld{wanted: true}, 0},
		"its allocation runs again":     {orphanWorld{forgotten: true, runsAgain: time.Hour}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				w := &tc.world
				w.hostBack = 48 * time.Hour
				w.runForADay(t)
				lease, _ := w.ledger.Lease(1)
				got := max(0, time.Duration(lease.Deadline-lease.Opened)*time.Millisecond)
				if got < tc.want || got > tc.want+orphansEvery || w.closedAt != 0 {
					t.Errorf("the lease is paid for %s, want %s; it was closed after %s, want it open for its host's records", got, tc.want, w.closedAt)
				}
			})
		})
	}
}

func TestR7_AWaitingRunKeepsItsDeadlineUntilItsHostReturns(t *testing.T) {
	for hostBack, isKept := range map[time.Duration]bool{2 * time.Hour: false, 48 * time.Hour: true} {
		virtualtime.Test(t, func(t *testing.T) {
			w := &orphanWorld{forgotten: true, runsAgain: time.Hour, isCutOff: true, hostBack: hostBack}
			w.runForADay(t)
			if lease, _ := w.ledger.Lease(1); (lease.Deadline != 0) != isKept {
				t.Errorf("its host returns after %v: got the deadline %d", hostBack, lease.Deadline)
			}
		})
	}
}

func TestAStopThroughNomadIsNotAnOperators(t *testing.T) {
	for name, tc := range map[string]struct {
		world orphanWorld
		want  ledger.CloseReason
	}{
		"stopped":                          {orphanWorld{}, ledger.CloseFinished},
		"purged":                           {orphanWorld{forgotten: true}, ledger.CloseFinished},
		"holding a slot":                   {orphanWorld{slots: 1}, ledger.CloseUnwanted},
		"holding a slot during an upgrade": {orphanWorld{slots: 1, hasOldServer: true}, ledger.CloseOperator},
	} {
		t.Run(name, func(t *testing.T) {
			virtualtime.Test(t, func(t *testing.T) {
				tc.world.runForADay(t)
				if lease, _ := tc.world.ledger.Lease(1); lease.Reason != tc.want {
					t.Errorf("the lease was closed with reason %d, want %d", lease.Reason, tc.want)
				}
			})
		})
	}
}

func TestR7_AHostThatReportsToAnotherServerIsBack(t *testing.T) {
	o := &Orphans{Heard: func(uint32) (time.Duration, bool) { return time.Hour, true }, IsCutOff: func(string) bool { return true }}
	if !o.waitsForHost(&ledger.Lease{}) || o.waitsForHost(&ledger.Lease{Refused: ledger.Totals{WallMs: 1}}) {
		t.Error("want a wait until the host has reported time after the deadline")
	}
}
