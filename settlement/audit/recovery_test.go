package audit

import "github.com/joulecloud/joule/settlement/ledger"

// recovered goes on after a restore, with a lease and a withdrawal beyond the skipped numbers.
func (w *world) recovered() *world {
	w.do(&ledger.StartRecovery{Server: "s1", Backup: true, Since: w.l.Now(), At: w.l.Now() + minute}, &ledger.ConfirmRecovery{Why: "checked"},
		&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 1, To: "iban"},
		openLease("h2", "acme", "recovered")).must(10)
	w.do(&ledger.ConfirmWithdrawal{Withdrawal: w.l.WithdrawalCount(), Ref: "after the recovery"}).must(10)
	return w.use("h2", true, 900, 700, w.l.LeaseCount()).must(1000)
}
