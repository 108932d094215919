package audit

import "github.com/joulecloud/joule/settlement/ledger"

// customers goes on with one who spends on credit, is suspended, pays and leaves, and one who is resumed.
func (w *world) customers() *world {
	return w.do(&ledger.CreateCustomer{Name: "leaver", Namespace: "leaver", PayIn: ledger.USD},
		&ledger.SetCreditLine{Customer: "leaver", Limit: 50 * usd, Why: "contract"}, openLease("h2", "leaver", "on credit"),
		&ledger.SuspendCustomer{Customer: "leaver", Why: "unpaid"}, &ledger.SetCreditLine{Customer: "leaver", Why: "unpaid"},
		&ledger.CloseLease{Lease: w.l.LeaseCount() + 1, Reason: ledger.CloseOperator},
		&ledger.Deposit{Customer: "leaver", Currency: ledger.USD, Amount: usd, Ref: "at last"},
		&ledger.CloseCustomer{Customer: "leaver", Why: "leaves", USDTo: "iban"},
		&ledger.SuspendCustomer{Customer: "jou", Why: "a mistake"}, &ledger.ResumeCustomer{Customer: "jou"}).must(10)
}
