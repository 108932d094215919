package audit

import "github.com/joulecloud/joule/settlement/ledger"

// cashier goes on with a debtor's reversal of two deposits, a supplier's deposit, and a started payout.
func (w *world) cashier() *world {
	deposits := []ledger.ReversedDeposit{{Ref: "pi_1", Amount: 3 * usd}, {Ref: "re_1:returned", Amount: usd}}
	w.do(&ledger.CreateCustomer{Name: "payer", Namespace: "payer", PayIn: ledger.USD})
	for _, d := range deposits {
		w.do(&ledger.BookOnce{Command: &ledger.Deposit{Customer: "payer", Currency: ledger.USD, Amount: int64(d.Amount), Ref: d.Ref}})
	}
	return w.do(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "payer", Currency: ledger.USD, Amount: 2 * usd, To: "bank"},
		&ledger.StartPayout{Withdrawal: w.l.WithdrawalCount() + 1, Currency: ledger.USD, Amount: 2 * usd, To: "bank", Operator: "till"},
		&ledger.ReversePayment{Customer: "payer", Amount: 4 * usd, Ref: "du_1", Deposits: deposits, Operator: "till", Why: "disputed"},
		&ledger.SupplierDeposit{Supplier: "west", Amount: 7, Ref: "0x1:0"}).must(10)
}
