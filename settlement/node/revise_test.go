package node

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// olderPeers are servers that don't know ReviseRules until they are upgraded.
type olderPeers struct {
	Peers
	upgraded atomic.Bool
}

func (p *olderPeers) AllApply(kind uint32) bool {
	return p.upgraded.Load() || kind < uint32(ledger.KindReviseRules)
}

func (*olderPeers) Stopped(uint32) string { return "" }

func (*olderPeers) Clock() (time.Time, bool) { return time.Time{}, false }

func TestRulesAreRevisedOnceEveryServerKnowsThem(t *testing.T) {
	peers := &olderPeers{}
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
