package ledger_test

import (
	"cmp"
	"math"
	"math/big"
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
)

// This file has the rules that TestModelOfEveryCommand checks after each command.

func (w *twins) reprices() bool { return w.revision >= int(ledger.RevisionClaims) }

// countPayouts follows the payouts that a correction can reprice (rule M20).
func (w *twins) countPayouts(entries []ledger.Entry) {
	for _, e := range entries {
		switch t := e.Transfer; {
		case e.Kind != ledger.EntryTransfer || !w.reprices():
		case t.Reason == ledger.ReasonSell:
			w.sold[t.Debit] += min(t.Amount, math.MaxInt64-w.sold[t.Debit])
		case t.Reason == ledger.ReasonWithdraw || t.Reason == ledger.ReasonCorrect:
			w.paidOut[t.Debit] = true
		}
		if request, ok := e.Fact.(*ledger.WithdrawalRequested); ok {
			w.paidOut[request.Account] = true
		}
	}
}

// checkHolds checks that no withdrawal was requested of earnings that are held (rule M18).
func (w *twins) checkHolds(entries []ledger.Entry) {
	for id := ledger.SupplierID(1); id <= w.l.SupplierCount(); id++ {
		var held, reported ledger.NJ
		for _, h := range w.l.EarningsHolds(w.now, id) {
			held += h.Amount
			if h.Reason == ledger.HoldReport {
				reported += h.Amount
			}
			w.seen[heldFor(h.Reason)]++
		}
		if held > reported && !w.l.HoldsEarnings() {
			w.t.Fatalf("command %d: earnings are held before the rule is in force", len(w.log))
		}
		supplier, _ := w.l.SupplierByID(id)
		account, _ := w.l.AccountByName("supplier/"+supplier.Name, ledger.JOULE)
		stake, _ := w.l.Stake(id)
		left := ledger.NJ(account.Balance) + stake.Bonded + stake.Unbonding
		held -= ledger.NJ(w.sold[account.ID]) // the most that repriced sales can return
		for _, e := range entries {
			if request, ok := e.Fact.(*ledger.WithdrawalRequested); ok && request.Account == account.ID && left < held {
				w.t.Fatalf("command %d: a withdrawal leaves %s with %d nJ, and %d are held", len(w.log), supplier.Name, left, held)
			}
		}
	}
}

// payable returns what each supplier may withdraw, in nJ and in nUSD.
func (w *twins) payable() (amounts []int64) {
	for id := ledger.SupplierID(1); id <= w.l.SupplierCount(); id++ {
		amounts = append(amounts, int64(w.l.Payable(w.now, id)), int64(w.l.PayableDollars(w.now, id)))
	}
	return amounts
}

// checkWriteOff checks that a write-off releases nothing (rule M18).
func (w *twins) checkWriteOff(cmd ledger.Command, before []int64) {
	if _, ok := ledger.Unwrap(cmd).(*ledger.WriteOff); !ok || !w.l.HoldsEarnings() {
		return
	}
	if after := w.payable(); !slices.EqualFunc(before, after, func(was, is int64) bool { return is <= was }) {
		w.t.Fatalf("command %d: a write-off changes what is payable from %v to %v", len(w.log), before, after)
	}
}

// checkDuePayouts checks that automatic payouts go by what is payable.
func (w *twins) checkDuePayouts() {
	for _, due := range w.l.DuePayouts() {
		res := w.l.Fork().Apply(w.now, &ledger.Envelope{Key: w.unique(), Command: &ledger.RequestDuePayout{Account: due.Account}})
		if res.Code != ledger.CodeOK {
			w.t.Fatalf("command %d: a payout is due, but its request gets: %s", len(w.log), res.Msg)
		}
	}
}

// checkDollars checks that the treasury covers all claims, and that no supplier gets or can claim more USD
// than its leases have brought the treasury (rule M19).
func (w *twins) checkDollars(entries []ledger.Entry) {
	treasury, _ := w.l.AccountByName("treasury", ledger.USD)
	for _, e := range entries {
		if e.Kind == ledger.EntryTransfer && (e.Transfer.Credit == treasury.ID || e.Transfer.Debit == treasury.ID) {
			w.countDollars(&e)
		}
	}
	var claimed int64
	for id := ledger.SupplierID(1); id <= w.l.SupplierCount(); id++ {
		claim := int64(w.l.DollarClaim(id).Dollars)
		if claim < 0 || claim > w.dollars[id] {
			w.t.Fatalf("command %d: supplier %d can claim %d nUSD, but only %d of its earnings are left", len(w.log), id, claim, w.dollars[id])
		}
		claimed += claim
		var held int64
		for _, h := range w.l.EarningsHolds(w.now, id) {
			held += int64(h.Dollars)
		}
		unheld := claim - held
		supplier, _ := w.l.SupplierByID(id)
		account, _ := w.l.AccountByName("supplier/"+supplier.Name, ledger.JOULE)
		if w.reprices() && w.paidOut[account.ID] { // repriced payouts in JOULE can return USD to the claim
			unheld = min(claim, w.dollars[id]-held)
		}
		if payable := int64(w.l.PayableDollars(w.now, id)); payable > max(0, unheld) {
			w.t.Fatalf("command %d: %d nUSD of a claim of %d are payable, and %d are held", len(w.log), payable, claim, held)
		}
		if held > 0 && claim > 0 {
			w.seen[heldDollars]++
		}
	}
	if claimed > treasury.Balance {
		w.t.Fatalf("command %d: suppliers can claim %d nUSD, and the treasury has %d", len(w.log), claimed, treasury.Balance)
	}
}

// countDollars follows a transfer from or to the treasury's USD.
func (w *twins) countDollars(e *ledger.Entry) {
	t := &e.Transfer
	supplierOf := func(account ledger.AccountID) ledger.SupplierID {
		_, name := w.l.Owner(account)
		supplier, _ := w.l.Supplier(name)
		return supplier.ID
	}
	switch t.Reason {
	case ledger.ReasonCharge, ledger.ReasonConvert:
		lease, _ := w.l.Lease(t.Lease)
		host, _ := w.l.HostByID(lease.Host)
		w.dollars[host.Supplier] += t.Amount
	case ledger.ReasonSell:
		w.dollars[supplierOf(t.Credit)] -= t.Amount
		w.seen[soldEarnings]++
	case ledger.ReasonSellReturn:
		w.dollars[supplierOf(t.Debit)] += t.Amount
		w.seen[returnedSale]++
	}
}

// checkLeaseLimits checks a lease's caps in each state (rule U10), and its deadline (rule U11).
func (w *twins) checkLeaseLimits(entries []ledger.Entry) {
	for _, e := range entries {
		if e.Kind != ledger.EntryUsage {
			continue
		}
		le, _ := w.l.Lease(e.Usage.Lease)
		active, standby := int64(le.Billed.WallMs), int64(le.Standby.WallMs)
		standbyCap := min(le.Cap, cmp.Or(le.StandbyCap, le.Cap))
		times := func(ms int64, hourly ledger.NUSD) *big.Int { return new(big.Int).Mul(bi(ms), bi(int64(hourly))) }
		if le.Cap != 0 && times(3_600_000, le.CostNUSD).Cmp(add(times(active, le.Cap), times(standby, standbyCap))) > 0 {
			w.t.Fatalf("command %d: lease %+v costs more than its caps allow", len(w.log), le)
		}
		if le.StandbyCap != 0 && standby > 0 {
			w.seen[cappedStandby]++
		}
		if le.Deadline == 0 || w.now <= le.Deadline {
			continue
		}
		w.seen[pastDeadline]++
		if allowed := int64(le.Deadline - le.Opened); active+standby > allowed+1000+allowed/2000 { // rule U3 allows for clocks
			w.t.Fatalf("command %d: lease %+v is paid beyond its deadline", len(w.log), le)
		}
	}
}
