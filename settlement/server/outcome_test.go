package server_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
)

// deposed is a server that loses its leader right after a command, once it is armed.
type deposed struct {
	laggard
	armed atomic.Bool
}

func (d *deposed) Submit(ctx context.Context, env ledger.Envelope) (ledger.Result, error) {
	res, err := d.Node.Submit(ctx, env)
	d.lags.Store(d.armed.Load())
	return res, err
}

func TestP4_ACallThatHasChangedTheLedgerSaysSo(t *testing.T) {
	d := new(deposed)
	f := &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}}, behind: func(n *node.Node) server.Node {
		d.Node = n
		return d
	}}
	f.open()
	t.Cleanup(f.close)
	f.world()
	d.armed.Store(true)
	// The first deposit is recorded before the leader is lost. The second isn't even tried.
	for _, want := range []joulev1.ErrorReason{joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE, joulev1.ErrorReason_ERROR_REASON_NOT_LEADER} {
		_, err := f.api.Deposit(t.Context(), &joulev1.DepositRequest{Key: want.String(), Customer: "acme", Currency: joulev1.Currency_CURRENCY_USD, Amount: 1, Ref: want.String()})
		if refused, ok := errors.AsType[*client.Error](err); !ok || refused.Reason != want {
			t.Errorf("got %v, want %v", err, want)
		}
	}
}
