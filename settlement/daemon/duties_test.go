package daemon

import (
	"fmt"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

// Hosts would refuse each start of a suspended customer, and the operator's own jobs aren't Joule's to restart.
func TestD4_OnlyActiveCustomersAppsAreRevived(t *testing.T) {
	rc := raftstore.Default()
	rc.ID, rc.BindAddr, rc.Bootstrap = "s1", "127.0.0.1:0", []raftstore.Peer{{ID: "s1"}}
	rc.Fatal = func(err error) { t.Error(err) }
	p := &parts{node: testkit.Must(node.Open(node.Config{Raft: rc, DataDir: t.TempDir()}, testLogger(t, "s1")))}
	t.Cleanup(func() { testkit.NoError(t, p.node.Close()) })
	testkit.NoError(t, p.node.WaitLeader(t.Context()))
	for i, command := range []ledger.Command{
		&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD},
		&ledger.CreateCustomer{Name: "late", Namespace: "late", PayIn: ledger.USD},
		&ledger.SuspendCustomer{Customer: "late", Why: "a chargeback"},
	} {
		result := testkit.Must(p.node.Submit(t.Context(), ledger.Envelope{Key: fmt.Sprint("k", i), Command: command}))
		testkit.NoError(t, result.Err())
	}
	for namespace, want := range map[string]bool{"acme": true, "late": false, "default": false} {
		if got := p.isActiveCustomer(namespace); got != want {
			t.Errorf("%s: got %t, want %t", namespace, got, want)
		}
	}
}
