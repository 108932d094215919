package audit

import (
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/joulecloud/joule/settlement/ledger"
)

// This file checks suppliers' payouts in USD (rule M19).

type dollarBooks struct {
	on bool
	// earned bounds what each supplier can still be paid: the USD of its earnings less the fee, less its sales.
	earned map[ledger.SupplierID]int64
	sales  map[ledger.WithdrawalID]*ledger.EarningsSold // that haven't ended

	// These are by the supplier's account.
	sold      map[string]int64 // nJ that the treasury has from paid sales
	returned  map[string]int64 // nJ that repriced sales have given back in this block
	mayReturn map[string]int64 // nJ that this block's corrections and fines have moved
}

func newDollarBooks() dollarBooks {
	return dollarBooks{
		earned:    map[ledger.SupplierID]int64{},
		sales:     map[ledger.WithdrawalID]*ledger.EarningsSold{},
		sold:      map[string]int64{},
		returned:  map[string]int64{},
		mayReturn: map[string]int64{},
	}
}

// countDollars counts USD that a lease has brought the treasury.
func (b *books) countDollars(l *lease, amount int64) {
	host := b.hosts[l.Host]
	if !b.dollars.on || host == nil {
		return
	}
	const whole = 1_000_000
	fee := amount/whole*int64(l.FeePPM) + amount%whole*int64(l.FeePPM)/whole
	b.dollars.earned[host.Supplier] += amount - fee
}

// sold checks that a supplier gets no more USD than customers have paid for its work.
func (b *books) sold(e *ledger.Entry, f *ledger.EarningsSold) {
	b.r.checked(CheckWithdrawals)
	supplier := b.suppliers[f.Supplier]
	if supplier == nil || f.Withdrawal != b.lastWithdrawal+1 || f.Amount < 0 || f.Dollars <= 0 {
		b.find(CheckWithdrawals, e, "the sale %+v follows withdrawal %d", *f, b.lastWithdrawal)
		return
	}
	if earned := b.dollars.earned[f.Supplier]; int64(f.Dollars) > earned {
		b.find(CheckWithdrawals, e, "supplier %q sells earnings for %d nUSD, but has earned only %d", supplier.Name, f.Dollars, earned)
	}
	b.dollars.earned[f.Supplier] -= int64(f.Dollars)
	b.dollars.sales[f.Withdrawal] = new(*f)
	account, ref := "supplier/"+supplier.Name, fmt.Sprintf("withdrawal/%d", f.Withdrawal)
	b.expectSome(expected{reason: ledger.ReasonSell, from: account, to: "withdrawing", currency: ledger.JOULE, amount: int64(f.Amount), ref: ref})
	b.expectSome(expected{reason: ledger.ReasonSell, from: "treasury", to: account, currency: ledger.USD, amount: int64(f.Dollars), ref: ref})
}

// expectSome announces a transfer unless it is empty. A sale takes no JOULE if earlier sales have taken it all (rule M20).
func (b *books) expectSome(x expected) {
	if x.amount > 0 {
		b.expect(x)
	}
}

// saleEnded announces the transfers that complete or undo the sale of a withdrawal, if it has one.
func (b *books) saleEnded(f *ledger.WithdrawalEnded, payer string) {
	if !f.Confirmed {
		b.dollars.mayReturn[payer] = math.MaxInt64 // sales get the prices that they would have had without this payout
	}
	sale := b.dollars.sales[f.ID]
	if sale == nil {
		return
	}
	delete(b.dollars.sales, f.ID)
	account, ref := "supplier/"+b.suppliers[sale.Supplier].Name, fmt.Sprintf("withdrawal/%d", f.ID)
	if f.Confirmed {
		addUpToMax(b.dollars.sold, account, int64(sale.Amount))
		b.expectSome(expected{reason: ledger.ReasonSell, from: "withdrawing", to: "treasury", currency: ledger.JOULE, amount: int64(sale.Amount), ref: ref})
		return
	}
	b.dollars.earned[sale.Supplier] += int64(sale.Dollars)
	b.expectSome(expected{reason: ledger.ReasonSellReturn, from: account, to: "treasury", currency: ledger.USD, amount: int64(sale.Dollars), ref: ref})
	b.expectSome(expected{reason: ledger.ReasonSellReturn, from: "withdrawing", to: account, currency: ledger.JOULE, amount: int64(sale.Amount), ref: ref})
}

func addUpToMax(sums map[string]int64, account string, amount int64) {
	sums[account] += min(amount, math.MaxInt64-max(0, sums[account]))
}

// reprice records a transfer that changes the JOULE of earlier sales, and reports whether it may (rule M20).
// Sales return no more than they took.
func (b *books) reprice(t *ledger.Transfer, from, to string) bool {
	account, other, more := from, to, t.Amount
	if t.Reason == ledger.ReasonSellReturn {
		account, other, more = to, from, -t.Amount
	}
	if t.Currency != ledger.JOULE || t.Lease != 0 {
		return false
	}
	b.dollars.returned[account] += max(0, -more)
	if _, hasSold := b.dollars.sold[account]; hasSold && other == "treasury" {
		addUpToMax(b.dollars.sold, account, more)
		return b.dollars.sold[account] >= 0
	}
	id, err := strconv.ParseUint(strings.TrimPrefix(t.Ref, "withdrawal/"), 10, 32)
	sale, isOpen := b.dollars.sales[ledger.WithdrawalID(id)]
	if err != nil || !isOpen {
		return false
	}
	sale.Amount += ledger.NJ(more)
	return other == "withdrawing" && account == "supplier/"+b.suppliers[sale.Supplier].Name && sale.Amount >= 0
}

// checkRepricing checks after a block that each repricing has a correction or fine, which took all that sales returned.
// After a void or a failed payout, only what the sales have taken limits that.
func (a *auditor) checkRepricing(block uint64) {
	d := &a.books.dollars
	for _, account := range slices.Sorted(maps.Keys(d.returned)) {
		if taken, ok := d.mayReturn[account]; !ok || d.returned[account] > taken {
			a.r.find(CheckWithdrawals, block, 0, "the repriced sales of %q return %d nJ, but corrections and fines move %d", account, d.returned[account], taken)
		}
	}
	clear(d.returned)
	clear(d.mayReturn)
}

// checkCover compares the treasury's USD, as the transfers give it, with the claims of the replayed ledger.
func (a *auditor) checkCover(block uint64) {
	if a.replay == nil || a.replay.ClaimedDollars() == 0 {
		return
	}
	a.r.checked(CheckBalances)
	var kept int64
	if treasury := a.books.named[accountName{"treasury", ledger.USD}]; treasury != nil {
		kept = treasury.balance
	}
	if claimed := int64(a.replay.ClaimedDollars()); kept < claimed {
		a.r.find(CheckBalances, block, 0, "the treasury has %d nUSD, but suppliers can claim %d", kept, claimed)
	}
}
