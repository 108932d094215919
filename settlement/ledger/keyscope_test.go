package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

func offerAt(price ledger.NUSD) ledger.Command {
	return &ledger.SetOffer{Host: "dc-1", Prices: ledger.Prices{Base: price}}
}

func TestM7_EachGiverHasItsOwnKeys(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd})
	o.must(&ledger.SecondRevision{})
	o.agree(ledgertest.Grant("west", ledger.RoleSupplier, "west-dc"))
	for range 2 {
		o.send("k", o.order("k", "west", offerAt(1)), ledger.CodeOK, "")
		o.send("k", o.order("k", "ann", payOut(1, "a")), ledger.CodeOK, "")
		o.send("k", o.order("k", "bob", payOut(200, "b")), ledger.CodeWaiting, "")
		o.send("k", &ledger.CreateSupplier{Name: "the-servers-own"}, ledger.CodeOK, "")
		o.send("k", &ledger.EndWebSessions{Person: "till"}, ledger.CodeOK, "")
	}
	waiting := o.l.OrderCount()
	for _, by := range []string{"west", "ann", "bob"} {
		o.send("k", o.order("k", by, offerAt(2)), ledger.CodeConflict, `key "k" was used before`)
	}
	if o.l.Answered("k", o.order("k", "cat", offerAt(1))) || !o.l.Answered("k", o.order("k", "bob", payOut(200, "b"))) {
		t.Error("Answered doesn't go by the giver")
	}
	o.approve("cat", waiting, ledger.CodeOK)
	o.send("k", o.order("k", "bob", payOut(200, "b")), ledger.CodeOK, "")
	o.wantBalance(799)
}

func TestM7_KeysFromBeforeTheSecondRevision(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd})
	o.agree(ledgertest.Grant("west", ledger.RoleSupplier, "west-dc"))
	withdraw := func(dollars int64) ledger.Command {
		return &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: dollars * usd, To: "bank"}
	}
	o.send("done", o.order("done", "ann", withdraw(1)), ledger.CodeOK, "")
	waiting := ledger.OrderID(o.send("waits", o.order("waits", "ann", withdraw(200)), ledger.CodeWaiting, "").ID)
	o.send("enforce/lost/1", o.order("enforce/lost/1", "west", offerAt(1)), ledger.CodeOK, "")
	o.send("enforce/lost/1", &ledger.CreateSupplier{Name: "other"}, ledger.CodeConflict, "") // as older servers decide
	o.must(&ledger.SecondRevision{})

	// Retries happen once, and a giver's own keys still refuse other values.
	o.send("done", o.order("done", "ann", withdraw(1)), ledger.CodeOK, "")
	o.send("done", o.order("done", "ann", withdraw(2)), ledger.CodeConflict, "")
	o.send("waits", o.order("waits", "ann", withdraw(200)), ledger.CodeWaiting, "")
	o.approve("bob", waiting, ledger.CodeOK)
	o.send("waits", o.order("waits", "ann", withdraw(200)), ledger.CodeOK, "")
	o.wantBalance(799)

	// A key that a supplier has planted stops nobody else.
	o.send("enforce/lost/1", &ledger.CreateSupplier{Name: "other"}, ledger.CodeOK, "")
	o.send("enforce/lost/1", o.order("enforce/lost/1", "ann", withdraw(9)), ledger.CodeOK, "")
	o.wantBalance(790)
}

// A server that has just started may not know yet that all servers take orders.
func TestM7_ARetryFindsTheCommandThatWentWithoutItsGiver(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 2, Above: 100 * usd})
	o.must(&ledger.SecondRevision{})
	create := &ledger.CreateSupplier{Name: "lab1"}
	o.send("k", create, ledger.CodeOK, "")
	o.send("k", o.order("k", "ann", create), ledger.CodeOK, "")
}
