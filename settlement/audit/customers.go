package audit

import (
	"strings"

	"github.com/joulecloud/joule/settlement/ledger"
)

// isCreditRoute checks a transfer that changes a credit line: it stays within one customer's accounts.
func isCreditRoute(t *ledger.Transfer, from, to *account) bool {
	if strings.HasPrefix(to.Name, "credit/") {
		from, to = to, from
	}
	name, ok := strings.CutPrefix(from.Name, "credit/")
	return ok && to.Name == "customer/"+name && t.Currency == ledger.USD && t.Lease == 0 && from.balance <= 0
}

// checkOwnFunds checks that a withdrawal has left a customer's credit line whole (rule M12).
func (b *books) checkOwnFunds(e *ledger.Entry, from *account) {
	if r := e.Transfer.Reason; r != ledger.ReasonWithdraw && r != ledger.ReasonWithdrawRequest {
		return
	}
	name, ok := strings.CutPrefix(from.Name, "customer/")
	if credit := b.named[accountName{"credit/" + name, from.Currency}]; ok && credit != nil && from.balance < -credit.balance {
		b.find(CheckBalances, e, "account %q pays out of its credit line: %d are left of %d", from.Name, from.balance, -credit.balance)
	}
}
