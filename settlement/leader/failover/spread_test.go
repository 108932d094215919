package failover_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/internal/market"
	"github.com/joulecloud/joule/settlement/leader/failover"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// upgrading is a leader among servers that know no KindRebalanceSlot.
type upgrading struct{ *server }

func (u upgrading) Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error) {
	if env.Command.Kind() == ledger.KindRebalanceSlot {
		return ledger.Result{}, context.Canceled
	}
	return u.server.Submit(ctx, env)
}

// S5, T4: which slots move in a minute without a fault, and why. Each member is written as its
// host, whose first letter is the supplier, and what it says. The first members hold the slots.
// Supplier x asks ten times as much as the others.
func TestPlannedMoves(t *testing.T) {
	for _, tc := range []struct {
		slots        uint16
		members      string
		promote, old bool
		want         string
	}{
		{slots: 2, members: "a1 a1 a2 b1", want: "L1>L4 spread, none;"},
		{slots: 2, members: "a1 a1 a2", want: "L1>L3 spread, none;"},
		{slots: 2, members: "a1 a2 b1", want: "L1>L3 spread, none;"},
		{slots: 4, members: "a1 a1 a1 a1 b1 b1 b1", want: "L1>L5 spread, none;L2>L6 spread, none;"},
		{slots: 3, members: "a1 a1 b1 b1"},
		{slots: 2, members: "a1 a1 b1:trial"},
		{slots: 2, members: "a1 a1 b1:starting"},
		{slots: 2, members: "a1 b1 b1", promote: true, want: "L1>L3 promoted, none;L2>L1 spread, none;"},
		{slots: 1, members: "a1:starting b1", want: "L1>L2 starting, none;"},
		{slots: 2, members: "a1:starting a2:starting b1", want: "L1>L3 starting, none;"},
		{slots: 1, members: "a1:starting b1", old: true, want: "L1>L2 promoted, none;"},
		{slots: 1, members: "a1:unready b1 a1:ahead", want: "L1>L3 not ready, workload;"},
		{slots: 1, members: "a1:unready b1:trial a1", want: "L1>L3 not ready, workload;"},
		{slots: 1, members: "x1 a1", want: "L1>L2 cheaper, none;"},
		{slots: 1, members: "a1 x1"},
		{slots: 1, members: "x1 a1:trial"},
		{slots: 1, members: "x1 a1:ahead"},
		{slots: 2, members: "x1 a1 a2"},
		{slots: 2, members: "x1 a1 b1", want: "L1>L3 cheaper, none;"},
		{slots: 1, members: "a1:unready x1 b1", want: "L1>L3 not ready, workload;"},
		{slots: 1, members: "a1 b1 x1", promote: true, want: "L1>L3 promoted, none;"},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, 0, 1)
			w.close()
			s, wit := w.servers[0], witness.New()
			wit.Open()
			var members []witness.Member
			for i, word := range strings.Fields(tc.members) {
				host, state, _ := strings.Cut(word, ":")
				prices := ledger.Prices{Base: 1e8}
				if host[0] == 'x' {
					prices.Base *= 10
				}
				for _, cmd := range []ledger.Command{&ledger.CreateSupplier{Name: host[:1]},
					&ledger.EnrollHost{Name: host, Supplier: host[:1], Class: ledger.ClassCrowd, PublicKey: [32]byte{host[0], host[1]}},
					&ledger.SetOffer{Host: host, Prices: prices, StandbyPercent: 50},
					&ledger.OpenLease{Host: host, Namespace: "acme", Job: "j", Group: "g", Task: "t", Alloc: fmt.Sprint(i), Invocation: "i", Resources: ledger.Resources{MilliCores: 1000}, Slots: tc.slots},
				} {
					_, _ = s.Submit(t.Context(), ledger.Envelope{Key: fmt.Sprint(i, "-", cmd.Kind()), Command: cmd}) // a host may be there already
				}
				members = append(members, witness.Member{Lease: ledger.LeaseID(i + 1), Ready: state == "" || state == "trial", Trial: state == "trial", Starting: state == "starting"})
				if state == "ahead" {
					members[i].Ready, members[i].Progress = true, 1
				}
			}
			deps := failover.Deps{Node: s, Witness: wit, LeaderSince: func(time.Duration) time.Time { return time.Unix(0, 0) }, Ask: w.ask, VotersStableFor: func() time.Duration { return time.Hour }, Notify: func(ledger.HostID, witness.Place) {}}
			deps.ServingCost = market.ServingCost
			if tc.old {
				deps.Node = upgrading{s}
			}
			c, err := failover.New(failover.Default(), deps, slog.New(slog.DiscardHandler))
			if err != nil {
				t.Fatal(err)
			}
			go c.Run(t.Context())
			if tc.promote {
				time.AfterFunc(time.Second, func() { _, _ = c.Request(t.Context(), 1, 1, 3, ledger.MovePromoted) })
			}
			for range 600 {
				_ = s.ReadHere(func(l *ledger.Ledger) { beatAll(l, wit, members) })
				time.Sleep(100 * time.Millisecond)
			}
			got := ""
			for _, m := range c.Moves(1) {
				got += fmt.Sprintf("L%d>L%d %s, %s;", m.From, m.To, m.Why, m.Why.Side())
			}
			_ = s.ReadHere(func(l *ledger.Ledger) {
				for _, m := range members {
					if at, _ := l.Place(m.Lease); at.Suspended {
						got += fmt.Sprintf("L%d gave up for nobody;", m.Lease)
					}
				}
			})
			if got != tc.want {
				t.Errorf("%+v: got %q", tc, got)
			}
		})
	}
}

// beatAll sends each member's heartbeat, and has the member do as it is told.
func beatAll(l *ledger.Ledger, w *witness.Witness, members []witness.Member) {
	for i := range members {
		m := &members[i]
		at, _ := l.Place(m.Lease)
		switch places, _ := w.Heartbeat(l, at.Host, []witness.Member{*m}, 0); {
		case places[0].GiveUp:
			m.Epoch, m.GivenUp = 0, places[0].Epoch
		case places[0].Epoch > m.GivenUp:
			m.Epoch = places[0].Epoch
		}
	}
}
