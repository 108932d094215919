package node

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// olderPeers are servers that know no command from lacking on, until they are upgraded.
type olderPeers struct {
	Peers
	lacking  ledger.CommandKind
	upgraded atomic.Bool
}

func (p *olderPeers) AllApply(kind uint32) bool {
	return p.upgraded.Load() || kind < uint32(p.lacking)
}

func (*olderPeers) Stopped(uint32) string { return "" }

func (*olderPeers) Clock() (time.Time, bool) { return time.Time{}, false }

func TestRulesAreRevisedOnceEveryServerKnowsThem(t *testing.T) {
	peers := &olderPeers{lacking: ledger.KindReviseRules}
	n, _ := openWith(t, Config{DataDir: t.TempDir(), Peers: peers})
	t.Cleanup(func() { _ = n.Close() })
	submit := func(key string, cmd ledger.Command, want ledger.Code) {
		t.Helper()
		if res, err := n.Submit(t.Context(), ledger.Envelope{Key: key, Command: cmd}); err != nil || res.Code != want {
			t.Errorf("got %+v, %v, want %v", res, err, want)
		}
	}
	pay := &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1, Ref: "pay_1"}
	submit("pay", pay, ledger.CodeNotFound)
	submit("create", &ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD}, ledger.CodeOK)
	submit("pay", pay, ledger.CodeNotFound) // as the older servers decide
	peers.upgraded.Store(true)
	submit("pay", pay, ledger.CodeOK)
}

func TestKeysAreScopedOnceEveryServerKnowsHow(t *testing.T) {
	peers := &olderPeers{lacking: ledger.KindSecondRevision}
	n, _ := openWith(t, Config{DataDir: t.TempDir(), Peers: peers})
	t.Cleanup(func() { _ = n.Close() })
	create := func(by, supplier string, want ledger.Code) {
		t.Helper()
		order := &ledger.Order{By: by, Role: ledger.RoleOperator, Command: &ledger.CreateSupplier{Name: supplier}}
		if res, err := n.Submit(t.Context(), ledger.Envelope{Key: "k", Command: order}); err != nil || res.Code != want {
			t.Errorf("%s: got %+v, %v, want %v", by, res, err, want)
		}
	}
	create("ann", "first", ledger.CodeOK)
	create("bob", "second", ledger.CodeConflict) // as the older servers decide
	peers.upgraded.Store(true)
	create("bob", "second", ledger.CodeOK)
	create("ann", "first", ledger.CodeOK)
}

func TestRevisionIsAmendedOnceEveryServerKnowsHow(t *testing.T) {
	peers := &olderPeers{lacking: ledger.KindAmendedRevision}
	n, _ := openWith(t, Config{DataDir: t.TempDir(), Peers: peers})
	t.Cleanup(func() { _ = n.Close() })
	for _, upgraded := range []bool{false, true} {
		peers.upgraded.Store(upgraded)
		if _, err := n.Submit(t.Context(), ledger.Envelope{Command: &ledger.Tick{}}); err != nil {
			t.Fatal(err)
		}
		err := n.ReadHere(func(l *ledger.Ledger) {
			if !l.RevisedTwice() || l.Amended() != upgraded {
				t.Errorf("upgraded is %v: revised twice is %v, amended is %v", upgraded, l.RevisedTwice(), l.Amended())
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestEarningsAreHeldOnceEveryServerKnowsHow(t *testing.T) {
	peers := &olderPeers{lacking: ledger.KindHoldingRevision}
	n, _ := openWith(t, Config{DataDir: t.TempDir(), Peers: peers})
	t.Cleanup(func() { _ = n.Close() })
	for _, upgraded := range []bool{false, true} {
		peers.upgraded.Store(upgraded)
		if _, err := n.Submit(t.Context(), ledger.Envelope{Command: &ledger.Tick{}}); err != nil {
			t.Fatal(err)
		}
		err := n.ReadHere(func(l *ledger.Ledger) {
			if !l.Amended() || l.HoldsEarnings() != upgraded {
				t.Errorf("upgraded is %v: amended is %v, holds earnings is %v", upgraded, l.Amended(), l.HoldsEarnings())
			}
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}

func TestLocationsWaitForEveryServer(t *testing.T) {
	peers := &olderPeers{lacking: ledger.KindSetCountry}
	n, _ := openWith(t, Config{DataDir: t.TempDir(), Peers: peers})
	t.Cleanup(func() { _ = n.Close() })
	if n.AllTakeLocations() {
		t.Error("a server is older")
	}
	peers.upgraded.Store(true)
	for key, cmd := range []ledger.Command{
		&ledger.CreateSupplier{Name: "lab"},
		&ledger.EnrollHost{Name: "h", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}},
		&ledger.SetCountry{Host: "h", Country: "DE"},
	} {
		if res, err := n.Submit(t.Context(), ledger.Envelope{Key: string(rune('a' + key)), Command: cmd}); err != nil || res.Err() != nil {
			t.Fatal(res, err)
		}
	}
	peers.upgraded.Store(false) // as for a server that hasn't been heard since this one's start
	if !n.AllTakeLocations() {
		t.Error("the ledger has a location already")
	}
}
