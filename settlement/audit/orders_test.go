package audit

import (
	"fmt"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/ledger/ledgertest"
)

// orders goes on with people and signed orders: one approved, one refused, one left waiting.
func (w *world) orders() *world {
	w.do(ledgertest.Grant("ann", ledger.RoleOperator, ""), ledgertest.Grant("bob", ledger.RoleOperator, ""), ledgertest.Grant("ci", ledger.RoleCustomer, "late"),
		&ledger.RotateAccess{Name: "ci", Credentials: ledger.Credentials{Expires: w.l.Now() + 90*minute}}, &ledger.RevokeAccess{Name: "ci"},
		&ledger.SetBounds{Bounds: ledger.Bounds{RatePPM: 250_000, KeepSuppliers: true}},
		&ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: 2, Above: usd, Signed: true}}).must(10)
	sign := func(by string, cmd ledger.Command) *world {
		return w.do(ledgertest.Signed(w.l.Controls().Cluster, w.l.Now(), fmt.Sprint("key-", w.keys+1), by, cmd))
	}
	deposit := &ledger.BookOnce{Command: &ledger.Deposit{Customer: "late", Currency: ledger.USD, Amount: 5 * usd, Ref: "approved"}}
	for range 3 {
		sign("ann", deposit).commit(10)
	}
	sign("bob", &ledger.Approve{Order: 1, Hash: ledger.CommandHash(deposit)}).must(10)
	return sign("bob", &ledger.RefuseOrder{Order: 2, Operator: "bob", Why: "twice"}).must(10)
}

// webSessions goes on with a link that is used, one that is not, and a person who signs out.
func (w *world) webSessions() *world {
	ann := func(secret byte) ledger.SignIn {
		return ledger.SignIn{Person: "ann", TokenHash: [32]byte{9}, SecretHash: [32]byte{secret}}
	}
	return w.do(&ledger.CreateSignInLink{SignIn: ann(1)}, &ledger.CreateSignInLink{SignIn: ann(2)},
		&ledger.StartWebSession{SignIn: ann(3), Browser: "Firefox", CodeHash: [32]byte{1}}, &ledger.EndWebSessions{Person: "bob"}).must(10)
}
