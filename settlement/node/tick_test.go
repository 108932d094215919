package node

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// The leader alone makes happen what falls due by the mere passing of time: a
// rate goes stale, and the journal says so, without any other command.
func TestTheLeaderTicksWhenSomethingIsDue(t *testing.T) {
	n, fatal := open(t, t.TempDir())
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	for i, cmd := range []ledger.Command{
		&ledger.SetRateGuard{RateGuard: ledger.RateGuard{MaxAgeMs: 20, DeviationPPM: 15_000, WindowMs: 1000}},
		&ledger.ProposeRate{NUSDPerJoule: 50_000_000},
	} {
		if res, err := n.Submit(t.Context(), ledger.Envelope{Key: string(rune('a' + i)), Command: cmd}); err != nil || res.Code != ledger.CodeOK {
			t.Fatalf("%T: got %+v, %v", cmd, res, err)
		}
	}
	eventually(t, n, fatal, func(l *ledger.Ledger) bool {
		st, _ := l.RateState()
		if st.Paused != ledger.PauseStale {
			return false
		}
		if _, due := l.NextDue(); due {
			t.Error("something is due still")
		}
		if st.Since <= st.Newest.Set+20 {
			t.Errorf("stale at %d, the rate was set at %d", st.Since, st.Newest.Set)
		}
		return true
	})
}

// eventually waits until the ledger is as is says.
func eventually(t *testing.T, n *Node, fatal chan error, is func(*ledger.Ledger) bool) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for done := false; !done; {
		if err := n.Read(ctx, func(l *ledger.Ledger) error {
			done = is(l)
			return nil
		}); err != nil {
			t.Fatal(err)
		}
		select {
		case <-look.C:
		case err := <-fatal:
			t.Fatal(err)
		case <-ctx.Done():
			t.Fatal("nothing happened")
		}
	}
}

// Refusals are forgotten once there are many, and then every hour, without any
// other command.
func TestTheLeaderForgetsRefusals(t *testing.T) {
	n, fatal := openWith(t, Config{DataDir: t.TempDir(), Peers: &olderPeers{lacking: ledger.KindReviseRules}})
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	})
	refuse := func(what string, calls int) {
		t.Helper()
		batch := make([]ledger.Envelope, calls)
		for i := range batch {
			batch[i] = ledger.Envelope{Key: fmt.Sprint(what, i), Command: &ledger.RetireHost{Host: "nobody"}}
		}
		if _, err := n.ProposeBatch(t.Context(), encodeBatch(batch)); err != nil {
			t.Fatal(err)
		}
	}
	refuse("many ", 1000)
	eventually(t, n, fatal, (*ledger.Ledger).RefusalsForgotten)
	refuse("one ", 1)
	for range 2 {
		n.clock.mu.Lock()
		wall := n.clock.wall
		n.clock.trusted = true
		n.clock.wall = func() time.Time { return wall().Add(ledger.RefusalKeptMs * time.Millisecond) }
		n.clock.mu.Unlock()
		now := n.stamp()
		eventually(t, n, fatal, func(l *ledger.Ledger) bool {
			at, due := l.RefusalsDue()
			return !due || at > now
		})
	}
	if err := n.Read(t.Context(), func(l *ledger.Ledger) error {
		if at, due := l.RefusalsDue(); due {
			t.Errorf("two hours later there is something to forget at %d", at)
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
}

// The first Forget would stop a server that doesn't know the command, so it waits for the upgrade.
func TestM17_ForgettingBeginsOnceEveryServerKnowsIt(t *testing.T) {
	peers := &olderPeers{lacking: ledger.KindForget}
	n, _ := openWith(t, Config{DataDir: t.TempDir(), Peers: peers})
	t.Cleanup(func() { _ = n.Close() })
	res, err := n.Submit(t.Context(), ledger.Envelope{Key: "rate", Command: &ledger.SetRate{NUSDPerJoule: 50_000_000}})
	if err != nil || res.Code != ledger.CodeOK {
		t.Fatalf("got %+v, %v", res, err)
	}
	n.clock.mu.Lock()
	wall := n.clock.wall
	n.clock.trusted = true
	n.clock.wall = func() time.Time { return wall().Add(2 * ledger.BriefKeyMs * time.Millisecond) }
	n.clock.mu.Unlock()
	for _, upgraded := range []bool{false, true} {
		peers.upgraded.Store(upgraded)
		n.forget(t.Context())
		var began bool
		if err := n.ReadHere(func(l *ledger.Ledger) { began = l.Forgets() }); err != nil {
			t.Fatal(err)
		}
		if began != upgraded {
			t.Errorf("all servers upgraded: %t, but forgetting has begun: %t", upgraded, began)
		}
	}
}
