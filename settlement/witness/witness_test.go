package witness

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// pool is a ledger with a slot that lease 1 of host 1 holds under epoch 1, and lease 2 of
// host 2 standing by. Lease 3 is of no pool.
func pool(t *testing.T) (l *ledger.Ledger, do func(ledger.Command)) {
	t.Helper()
	l = ledger.New()
	n := 0
	do = func(cmd ledger.Command) {
		t.Helper()
		n++
		res := l.Apply(ledger.Time(time.Now().UnixMilli()), &ledger.Envelope{Key: fmt.Sprint(n), Command: cmd})
		l.TakeEntries()
		if err := res.Err(); err != nil {
			t.Fatalf("%T: %v", cmd, err)
		}
	}
	do(&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD})
	do(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e15, Ref: "p"})
	do(&ledger.SetRate{NUSDPerJoule: 1e9})
	do(&ledger.CreateSupplier{Name: "lab"})
	for i, host := range []string{"h1", "h2"} {
		do(&ledger.EnrollHost{Name: host, Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{byte(i + 1)}})
		do(&ledger.SetOffer{Host: host, Prices: ledger.Prices{Base: 360e9}})
		do(&ledger.OpenLease{Host: host, Namespace: "acme", Job: "j", Group: "g", Task: "main", Alloc: host, Invocation: "i",
			Resources: ledger.Resources{MilliCores: 1000}, Slots: 1})
	}
	do(&ledger.OpenLease{Host: "h1", Namespace: "acme", Job: "other", Group: "g", Task: "main", Alloc: "a3", Invocation: "i", Resources: ledger.Resources{MilliCores: 1000}})
	return l, do
}

// An epoch is acknowledged to the lease that holds its slot, on its own host, until it is
// suspended; and to nobody before the server has read up.
func TestWhoIsAcknowledged(t *testing.T) {
	l, do := pool(t)
	w := New()
	hear := func(host ledger.HostID, m Member) Place {
		t.Helper()
		places, _ := w.Heartbeat(l, host, []Member{m}, 0)
		return places[0]
	}
	holder := Member{Lease: 1, Epoch: 1}
	if p := hear(1, holder); p.Renewed || p.Epoch != 1 {
		t.Errorf("before it has read up: got %+v", p)
	}
	w.Open()
	for name, tc := range map[string]struct {
		host ledger.HostID
		m    Member
		want Place
	}{
		"the holder":                    {1, holder, Place{Lease: 1, Epoch: 1, Renewed: true}},
		"a standby":                     {2, Member{Lease: 2}, Place{Lease: 2}},
		"a standby with an epoch":       {2, Member{Lease: 2, Epoch: 1}, Place{Lease: 2}},
		"another host's lease":          {2, holder, Place{Lease: 1, Foreign: true}},
		"an epoch that isn't yet":       {1, Member{Lease: 1, Epoch: 2}, Place{Lease: 1, Epoch: 1}},
		"an epoch that was given up":    {1, Member{Lease: 1, Epoch: 1, GivenUp: 1}, Place{Lease: 1, Epoch: 1}},
		"one whose task has ended":      {1, Member{Lease: 1, Epoch: 1, Ended: true}, Place{Lease: 1, Epoch: 1}},
		"a lease of no pool":            {1, Member{Lease: 3, Epoch: 1}, Place{Lease: 3, Foreign: true}},
		"a lease that doesn't exist":    {1, Member{Lease: 1 << 60, Epoch: 1}, Place{Lease: 1 << 60}},
		"an epoch that nobody ever had": {2, Member{Lease: 2, Epoch: 1<<32 - 1}, Place{Lease: 2}},
	} {
		if got := hear(tc.host, tc.m); got != tc.want {
			t.Errorf("%s: got %+v, want %+v", name, got, tc.want)
		}
	}
	do(&ledger.SuspendSlot{Slot: 1, Epoch: 1})
	if p := hear(1, holder); p.Renewed {
		t.Errorf("suspended: got %+v", p)
	}
	do(&ledger.ActivateSlot{Slot: 1, After: 1, Lease: 2, Until: l.Now()})
	if p := hear(1, holder); p != (Place{Lease: 1, Taken: true}) {
		t.Errorf("once another has it: got %+v", p)
	}
	if p := hear(2, Member{Lease: 2}); p != (Place{Lease: 2, Epoch: 2}) {
		t.Errorf("the new holder: got %+v", p)
	}
}

// A member is late before its host is suspected, later where its host asks for longer terms.
func TestLate(t *testing.T) {
	now := time.Now()
	for _, tc := range []struct {
		term, silent time.Duration
		want         bool
	}{
		{TermDefault, 140 * time.Millisecond, false}, {TermDefault, 160 * time.Millisecond, true},
		{2 * time.Second, 500 * time.Millisecond, false}, {2 * time.Second, 700 * time.Millisecond, true},
	} {
		if h := (&Heard{At: now.Add(-tc.silent), Term: tc.term}); h.Late(now) != tc.want {
			t.Errorf("silent for %s with a term of %s: late is %t", tc.silent, tc.term, !tc.want)
		}
	}
}

// What was acknowledged runs out after the term that the host asked for, within bounds; a
// server that was started anew counts the longest one from its start.
func TestWhenATermHasRunOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, do := pool(t)
		ask := func(w *Witness) Answer { return w.Answer(l, []Question{{Slot: 1, Epoch: 1}})[0] }
		w := New()
		w.Open()
		if a := ask(w); a != (Answer{Left: TermMax, Silent: Unheard}) {
			t.Errorf("a server that has just begun: got %+v", a)
		}
		time.Sleep(reconnectGrace + time.Second)
		if a := ask(w); a.Silent != reconnectGrace+time.Second || a.Left > -reconnectGrace+TermMax {
			t.Errorf("a host that never came: got %+v", a)
		}
		for asked, want := range map[time.Duration]time.Duration{0: TermDefault, 2 * time.Second: 2 * time.Second, time.Hour: TermMax} {
			w.Heartbeat(l, 1, []Member{{Lease: 1, Epoch: 1}}, asked)
			time.Sleep(100 * time.Millisecond)
			if a := ask(w); a != (Answer{Left: want - 100*time.Millisecond, Silent: 100 * time.Millisecond}) {
				t.Errorf("asked for %s: got %+v", asked, a)
			}
			time.Sleep(TermMax)
		}
		do(&ledger.SuspendSlot{Slot: 1, Epoch: 1})
		if a := ask(w); !a.Suspended || a.Left >= 0 {
			t.Errorf("suspended: got %+v", a)
		}
		if a := ask(New()); !a.Suspended || a.Left != TermMax {
			t.Errorf("suspended, after a restart: got %+v", a)
		}
	})
}

// A shorter term doesn't end a longer one that was granted before: to the same lease under
// an earlier epoch, or by an earlier process of the server.
func TestLongTermsAreRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, do := pool(t)
		left := func(w *Witness, epoch uint32) time.Duration {
			return w.Answer(l, []Question{{Slot: 1, Epoch: epoch}})[0].Left
		}
		w := New()
		w.Open()
		w.Heartbeat(l, 1, []Member{{Lease: 1, Epoch: 1}}, 0)
		if got := left(w, 1); got != TermMax {
			t.Errorf("a server that may have granted more before its start: got %s, want %s", got, TermMax)
		}
		time.Sleep(TermMax)
		w.Heartbeat(l, 1, []Member{{Lease: 1, Epoch: 1}}, 5*time.Second)
		do(&ledger.SuspendSlot{Slot: 1, Epoch: 1})
		do(&ledger.ActivateSlot{Slot: 1, After: 1, Lease: 1, Until: l.Now()})
		w.Heartbeat(l, 1, []Member{{Lease: 1, Epoch: 2}}, 0)
		if got := left(w, 2); got != 5*time.Second {
			t.Errorf("the slot is its holder's again: got %s, want 5s", got)
		}
		do(&ledger.SuspendSlot{Slot: 1, Epoch: 2})
		do(&ledger.ActivateSlot{Slot: 1, After: 2, Lease: 2, Until: l.Now()})
		w.Heartbeat(l, 2, []Member{{Lease: 2, Epoch: 3}}, 0)
		if got := left(w, 3); got != TermDefault {
			t.Errorf("another lease has it: got %s, want %s", got, TermDefault)
		}
	})
}

// Where settlement ends a lease its slot is free at once, and the host may hear of that
// late: the next holder isn't acknowledged while the old one may be within its term.
func TestT1_ALeaseThatSettlementEnds(t *testing.T) {
	t.Run("for an operator", func(t *testing.T) { testALeaseThatSettlementEnds(t, ledger.CloseOperator) })
	t.Run("for Nomad", func(t *testing.T) { testALeaseThatSettlementEnds(t, ledger.CloseUnwanted) })
}

func testALeaseThatSettlementEnds(t *testing.T, reason ledger.CloseReason) {
	for name, last := range map[string]Member{"its host hears nothing": {Lease: 1, Epoch: 1}, "its host says that it has ended": {Lease: 1, Epoch: 1, Ended: true}} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, do := pool(t)
				w := New()
				w.Open()
				w.Heartbeat(l, 1, []Member{{Lease: 1, Epoch: 1}}, 2*time.Second)
				l.Apply(1, &ledger.Envelope{Command: ledger.RevisionUndo.Command()})
				do(&ledger.CloseLease{Lease: 1, Reason: reason})
				if w.Heartbeat(l, 1, []Member{last}, 0); last.Ended {
					last.Lease = 0
				}
				do(&ledger.ActivateSlot{Slot: 1, After: 1, Lease: 2})
				for began := time.Now(); time.Since(began) < 3*time.Second; time.Sleep(100 * time.Millisecond) {
					places, _ := w.Heartbeat(l, 2, []Member{{Lease: 2, Epoch: 2}}, 0)
					if want := last.Lease == 0 || time.Since(began) > 2*time.Second+lingerMax; places[0].Renewed != want {
						t.Fatalf("after %s: acknowledged %t, want %t", time.Since(began), places[0].Renewed, want)
					}
				}
			})
		})
	}
}
