package audit

import (
	"fmt"
	"strings"

	"github.com/joulecloud/joule/settlement/ledger"
)

// isDebtRoute checks a transfer that makes or repays a debt (rule M9). It stays within one
// customer's accounts, and a new debt names the correction or the cut of a credit line that comes next.
func (b *books) isDebtRoute(t *ledger.Transfer, from, to *account) bool {
	owed, customer, ref := to, from, ""
	if t.Reason == ledger.ReasonDebt {
		owed, customer, ref = from, to, fmt.Sprintf("correction/%d", b.corrections+1)
	}
	name, ok := strings.CutPrefix(owed.Name, "owed/")
	if t.Reason == ledger.ReasonDebt && t.Ref == ledger.CreditLineRef {
		ref = t.Ref
		b.expect(expected{reason: ledger.ReasonCreditLine, from: customer.Name, to: "credit/" + name, currency: ledger.USD, amount: customer.balance})
	}
	return ok && customer.Name == "customer/"+name && t.Currency == ledger.USD && t.Lease == 0 && t.Ref == ref
}

func (b *books) writtenOff(e *ledger.Entry, f *ledger.DebtWrittenOff) {
	b.r.checked(CheckCorrections)
	c := b.customers[f.Customer]
	if c == nil || f.Amount <= 0 || f.Operator == "" || f.Why == "" {
		b.find(CheckCorrections, e, "the write-off %+v lacks a customer, an amount, an operator or a reason", *f)
		return
	}
	b.expect(expected{reason: ledger.ReasonWriteOff, from: "losses", to: "owed/" + c.Name, currency: ledger.USD, amount: int64(f.Amount)})
}
