package enforce

import (
	"context"
	"crypto/rand"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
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
			synctest.Test(t, func(t *testing.T) {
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
			synctest.Test(t, func(t *testing.T) {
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
		synctest.Test(t, func(t *testing.T) {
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
			synctest.Test(t, func(t *testing.T) {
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
	late := &ledger.Lease{}
	late.ID, late.LastSeq, late.Refused.WallMs = 1, 7, 1
	if !o.waitsForHost(&ledger.Lease{}) || o.waitsForHost(late) {
		t.Error("want a wait until the host has reported time after the deadline")
	}
}

func TestR7_OldRefusedTimeDoesNotEndAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &orphanWorld{runs: true, hostBack: 48 * time.Hour}
		w.runForADay(t)
		o := &Orphans{Node: w, Mirror: w, Heard: w.heard, IsCutOff: func(string) bool { return true }}
		testkit.NoError(t, o.setDeadline(t.Context(), 1, time.Millisecond))
		time.Sleep(time.Hour)
		for seq := range uint64(2) {
			late := ledger.Record{Lease: 1, Seq: seq + 1, Epoch: 1, Known: ledger.KnownAll, Active: ledger.Totals{WallMs: uint64(time.Since(w.began).Milliseconds())}}
			testkit.Must(w.Submit(t.Context(), ledger.Envelope{Command: &ledger.UsageBatch{Host: 1, Records: []ledger.Record{late}}}))
			for round, want := range []int{1, 0, 0} {
				if _, revived, err := o.candidates(t.Context()); err != nil || len(revived) != want {
					t.Fatalf("round %d after record %d lifts %d deadlines, want %d: %v", round, late.Seq, len(revived), want, err)
				}
			}
		}
	})
}
