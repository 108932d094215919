package rollout

import (
	"context"
	"crypto/rand"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/witness"
)

// world is a ledger, and a Nomad that allows 40 minutes of overtime.
type world struct {
	l      *ledger.Ledger
	wanted bool
	err    error
}

func (w *world) ReadHere(fn func(*ledger.Ledger)) error { fn(w.l); return nil }
func (w *world) Now() ledger.Time                       { return ledger.Time(time.Now().UnixMilli()) }

func (w *world) Submit(_ context.Context, env ledger.Envelope) (ledger.Result, error) {
	return w.l.Apply(w.Now(), &env), nil
}

func (w *world) Member(context.Context, string, string) (nomad.Rollout, bool, error) {
	return nomad.Rollout{Overtime: 40 * time.Minute}, w.wanted, w.err
}

// S4, D1: a host that says for ever that its task starts gets overtime without a gap, up to the
// job's limit. It hears that the task is unwanted only when Nomad says so.
func TestMemberThatStartsForEver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{l: ledger.New(), wanted: true}
		open := func(alloc string) ledger.Command {
			return &ledger.OpenLease{Host: "h1", Namespace: "acme", Job: "j", Group: "g", Task: "t", Alloc: alloc, Invocation: "i", Resources: ledger.Resources{MilliCores: 1000}, Slots: 1}
		}
		for _, cmd := range []ledger.Command{&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD}, &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e12, Ref: "p"},
			&ledger.SetRate{NUSDPerJoule: 1e9}, &ledger.CreateSupplier{Name: "lab"}, &ledger.EnrollHost{Name: "h1", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}},
			&ledger.SetOffer{Host: "h1", Prices: ledger.Prices{Base: 1e9}}, open("a1"), open("a2"), open("a3")} {
			if res, _ := w.Submit(t.Context(), ledger.Envelope{Key: rand.Text(), Command: cmd}); res.Err() != nil {
				t.Fatal(res.Err())
			}
		}
		var told []witness.Place
		c := &Controller{Node: w, Nomad: w, Witness: witness.New(), Log: slog.New(slog.DiscardHandler), Tell: func(_ ledger.HostID, p witness.Place) { told = append(told, p) }}
		pass := func(d time.Duration) (paid time.Duration) {
			for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(every) {
				c.Witness.Heartbeat(w.l, 1, []witness.Member{{Lease: 2, Overtime: true}, {Lease: 3, Ready: true, Overtime: true}}, 0)
				c.grantOvertime(t.Context(), time.Now())
				c.releaseUnwanted(t.Context(), time.Now())
				if o, _ := w.l.Overtime(2); o.Until > w.Now() {
					paid += every
				}
			}
			return paid
		}
		if within, beyond := pass(40*time.Minute), pass(time.Hour); within != 40*time.Minute || beyond > overtimeSlice {
			t.Errorf("it was paid for %s within its limit and %s beyond", within, beyond)
		}
		if o, ok := w.l.Overtime(3); ok {
			t.Errorf("a standby has overtime: %+v", o)
		}
		w.wanted, w.err = false, nomad.ErrUnreachable
		if pass(time.Minute); len(told) > 0 {
			t.Errorf("the host was told %v", told)
		}
		w.err = nil
		if pass(pollMax); len(told) != 1 || told[0] != (witness.Place{Lease: 2, Unwanted: true}) {
			t.Errorf("the host was told %v", told)
		}
	})
}
