package reliability

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// world is a judge with a ledger of one host. It stands in for Nomad, which cli/e2e's TestMarket has for real.
type world struct {
	*testing.T
	l      *ledger.Ledger
	j      *Judge
	now    time.Time
	starts []FailedStart
	doubts []FailedStart
	tests  int    // how many test tasks were started
	works  bool   // other tasks start on the host
	test   string // the state of its test task
	event  string // and its last event
}

func (w *world) ReadHere(fn func(*ledger.Ledger)) error {
	fn(w.l)
	return nil
}

func (w *world) Submit(_ context.Context, env ledger.Envelope) (ledger.Result, error) {
	return w.l.Apply(ledger.Time(w.now.UnixMilli()), &env), nil
}

func (w *world) StartedSince(context.Context, string, time.Time) (bool, error) { return w.works, nil }

func (w *world) StartTestTask(context.Context, string, string) error {
	w.tests++
	return nil
}

func (w *world) TestTaskState(context.Context, string, string) (state, event string, err error) {
	return w.test, w.event, nil
}

func newWorld(t *testing.T) *world {
	w := &world{T: t, l: ledger.New(), now: time.Unix(1e9, 0)}
	w.j = &Judge{Node: w, Hosts: w, Starts: func() []FailedStart { return w.starts }, Log: slog.New(slog.DiscardHandler)}
	w.j.Doubts = func() []FailedStart { return w.doubts }
	for i, cmd := range []ledger.Command{&ledger.CreateSupplier{Name: "s"},
		&ledger.CreateCustomer{Name: nomad.TestCustomer, Namespace: "test", PayIn: ledger.USD},
		&ledger.EnrollHost{Name: "h", Supplier: "s", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}}} {
		if err := w.j.submit(t.Context(), fmt.Sprint(i), cmd); err != nil {
			t.Fatal(err)
		}
	}
	w.j.reset()
	return w
}

// after lets time pass, judges, and checks the host's quarantine.
func (w *world) after(d time.Duration, want ledger.Quarantine) ledger.HostRecord {
	w.Helper()
	w.now = w.now.Add(d)
	if err := w.j.round(w.Context(), w.now); err != nil {
		w.Fatal(err)
	}
	record, _ := w.l.HostRecord(1)
	if record.Quarantine != want {
		w.Fatalf("got %+v, want the quarantine %d", record, want)
	}
	return record
}

func (w *world) failStarts(namespace string, n int) {
	for range n {
		w.starts = append(w.starts, FailedStart{Alloc: fmt.Sprint(len(w.starts)), Namespace: namespace, Host: "h", Why: "no\nimage", At: w.now})
	}
}

func TestH3_ATestTaskEndsTheQuarantine(t *testing.T) {
	w := newWorld(t)
	w.failStarts("acme", 2)
	w.after(time.Second, ledger.NotQuarantined)
	w.failStarts("other", 1)
	w.after(time.Second, ledger.Quarantined)

	w.test = "failed"
	w.after(61*time.Second, ledger.OnTrial)
	w.after(time.Second, ledger.OnTrial)
	w.after(time.Second, ledger.Quarantined)
	w.after(61*time.Second, ledger.Quarantined) // the wait has doubled

	w.test = "complete"
	w.after(time.Minute, ledger.OnTrial)
	w.after(time.Second, ledger.OnTrial)
	w.after(time.Second, ledger.NotQuarantined)
}

func TestH3_ACustomerCanStageLittle(t *testing.T) {
	w := newWorld(t)
	w.failStarts("acme", 100)
	w.after(time.Second, ledger.NotQuarantined)
	w.j.reset() // another leader
	if record := w.after(time.Second, ledger.NotQuarantined); record.Faults != 200 {
		t.Errorf("got %+v, want two tenths of a fault", record)
	}
	w.works = true
	w.failStarts("accomplice", 100)
	w.after(time.Second, ledger.NotQuarantined)
}

func TestH2_OneOutageIsOneFault(t *testing.T) {
	w := newWorld(t)
	for range 10 {
		w.j.HostFellSilent(1)
		w.after(time.Second, ledger.NotQuarantined)
	}
	if record, _ := w.l.HostRecord(1); record.Faults != ledger.WholeFault {
		t.Errorf("got %+v, want one fault", record)
	}
	for range 4 { // the first has decayed a little by then
		w.j.HostFellSilent(1)
		w.after(time.Hour, ledger.NotQuarantined)
	}
	w.j.HostFellSilent(1)
	w.after(time.Hour, ledger.Quarantined)
}

func TestH3_AnExcuseIsNoPassedTest(t *testing.T) {
	w := newWorld(t)
	w.failStarts("acme", 2)
	w.failStarts("other", 1)
	w.after(time.Second, ledger.Quarantined)
	w.test, w.event = "failed", "no image "+nomad.TestImage
	for range 4 {
		w.after(11*time.Minute, ledger.OnTrial)
	}
	w.after(day, ledger.NotQuarantined)
}

func TestH2_OneNewAddressADayIsNoFault(t *testing.T) {
	w := newWorld(t)
	var changedAt time.Time
	w.j.AddressChangedAt = func(ledger.HostID) time.Time { return changedAt }
	for _, c := range []struct {
		name        string
		after, away time.Duration // away 0: it keeps its address
		isFault     bool
	}{
		{"a new address", time.Hour, 3 * time.Second, false},
		{"another one that day", time.Hour, 3 * time.Second, true},
		{"the next day's", day, 3 * time.Second, false},
		{"the same address", day, 0, true},
		{"a new address after a minute", day, time.Minute, true},
	} {
		w.after(c.after, ledger.NotQuarantined)
		w.j.HostFellSilent(1)
		before := w.after(0, ledger.NotQuarantined)
		if c.away > 0 {
			changedAt = w.now.Add(c.away)
		}
		got := w.after(addressGrace, ledger.NotQuarantined)
		if hasGrown := got.FaultsAt(w.l.Now()) > before.FaultsAt(w.l.Now()); hasGrown != c.isFault {
			t.Errorf("%s: the record has gone from %+v to %+v", c.name, before, got)
		}
	}
}
