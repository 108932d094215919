package server

import (
	"context"
	"errors"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

// startingNode has neither loaded its ledger nor heard of the other servers, and its catching up fails.
type startingNode struct {
	Node
	submitted []ledger.Envelope
}

func (*startingNode) AllTakeOrders() bool { return false }

func (*startingNode) Read(context.Context, func(*ledger.Ledger) error) error {
	return context.DeadlineExceeded
}

func (n *startingNode) Submit(_ context.Context, env ledger.Envelope) (ledger.Result, error) {
	n.submitted = append(n.submitted, env)
	return ledger.Result{}, nil
}

// Keys belong to their giver, so a retry without its giver would be carried out a second time.
func TestM7_AStartingServerSendsNoCommandWithoutItsGiver(t *testing.T) {
	n := &startingNode{}
	request := &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 1, To: "bank"}
	_, err := (&Server{node: n}).submit(t.Context(), "retried", request)
	if !errors.Is(err, context.DeadlineExceeded) || len(n.submitted) > 0 {
		t.Errorf("got %v, and %d commands in the log; want the error and none", err, len(n.submitted))
	}
}
