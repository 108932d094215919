package ledger_test

import (
	"math"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

// restored returns a bench that has a copy of this one's ledger, and recovers it ms later.
func (b *bench) restored(ms ledger.Time) *bench {
	b.t.Helper()
	again := &bench{t: b.t, l: throughSnapshot(b.t, b.l), now: b.now + ms, key: b.key}
	again.must(&ledger.StartRecovery{Server: "s1", Backup: true, Since: b.now, At: again.now})
	return again
}

func payout(amount int64) *ledger.RequestWithdrawal {
	return &ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: amount, To: "iban"}
}

// numbers are one of each kind that a recovery skips.
type numbers struct{ lease, epoch, newPoolsEpoch, withdrawal, invoice uint64 }

// giveOut makes a ledger give out numbers. Its pool has one slot, and lease 1 is a member.
func (b *bench) giveOut(name string, month ledger.Month) numbers {
	b.t.Helper()
	if b.l.PayoutsHeld() {
		b.must(&ledger.ConfirmRecovery{Why: "checked"})
	}
	slot, _ := b.l.Slot(1)
	b.must(&ledger.SuspendSlot{Slot: 1, Epoch: slot.Epoch})
	grant := b.must(openCommand(name, func(c *ledger.OpenLease) { c.Job, c.Slots = name, 1 })).Lease
	head := ledger.InvoiceHead{Customer: "acme", Month: month, Seller: []string{"We"}, Buyer: []string{"They"}, Tax: ledger.TaxRule{Name: "VAT"}}
	return numbers{lease: uint64(grant.Lease), newPoolsEpoch: uint64(grant.Epoch), withdrawal: b.must(payout(1)).ID,
		epoch:   b.must(&ledger.ActivateSlot{Slot: 1, After: slot.Epoch, Lease: 1, Until: b.now}).ID,
		invoice: b.must(&ledger.IssueInvoice{InvoiceHead: head, Charges: []ledger.InvoiceLine{{Text: "Job", Amount: usd}}}).ID}
}

func (n numbers) above(o numbers) bool {
	return n.lease > o.lease && n.epoch > o.epoch && n.newPoolsEpoch > o.newPoolsEpoch && n.withdrawal > o.withdrawal && n.invoice > o.invoice
}

func TestM16_NoNumberIsGivenOutTwice(t *testing.T) {
	const year = 365 * 86_400_000
	backup, _ := pooled(t, 2, 1)
	backup.now = ledger.MonthOf(2100, 1).Start()
	kept := backup.giveOut("kept", 1)
	lost := (&bench{t: t, l: throughSnapshot(t, backup.l), now: backup.now, key: backup.key}).giveOut("lost", 2)

	first := backup.restored(11_000)
	afterFirst := first.giveOut("first", 2)
	afterSecond := backup.restored(20_000).giveOut("second", 2) // the same backup once more
	chained := first.restored(1000).restored(0)
	afterChained := chained.giveOut("chained", 3)
	afterYears := backup.restored(30*year).giveOut("late", 2)
	for _, pair := range [][2]numbers{{afterFirst, lost}, {afterSecond, afterFirst}, {afterChained, afterFirst}, {afterYears, afterSecond}} {
		if !pair[0].above(pair[1]) {
			t.Errorf("%+v was given out after %+v", pair[0], pair[1])
		}
	}

	// Rows on both sides of the gaps are found, also through a snapshot, and skipped numbers aren't.
	chained.l = throughSnapshot(t, chained.l)
	l := chained.l
	for _, tt := range []struct {
		numbers
		want bool
	}{{kept, true}, {lost, false}, {afterFirst, true}, {afterSecond, false}, {afterChained, true}, {numbers{lease: math.MaxUint64, withdrawal: math.MaxUint32}, false}} {
		lease, hasLease := l.Lease(ledger.LeaseID(tt.lease))
		w, hasWithdrawal := l.Withdrawal(ledger.WithdrawalID(tt.withdrawal))
		_, hasInvoice := l.Invoice(ledger.InvoiceID(tt.invoice))
		if hasLease != tt.want || hasWithdrawal != tt.want || hasInvoice != tt.want || tt.want && (uint64(lease.ID) != tt.lease || uint64(w.ID) != tt.withdrawal) {
			t.Errorf("%+v: found lease %v, withdrawal %v, invoice %v, want %v", tt.numbers, hasLease, hasWithdrawal, hasInvoice, tt.want)
		}
	}
	for _, step := range [][2]numbers{{kept, afterFirst}, {lost, afterFirst}, {afterFirst, afterChained}} {
		from, want := step[0], step[1]
		open, _ := l.NextOpenLease(ledger.LeaseID(from.lease))
		if uint64(open) != want.lease || uint64(l.NextLease(ledger.LeaseID(from.lease))) != want.lease ||
			uint64(l.NextWithdrawal(ledger.WithdrawalID(from.withdrawal))) != want.withdrawal || uint64(l.NextInvoice(ledger.InvoiceID(from.invoice))) != want.invoice {
			t.Errorf("%+v isn't followed by %+v", from, want)
		}
	}
	if got := l.LeasesBefore(chained.now); uint64(got) != afterFirst.lease {
		t.Errorf("the last lease before the last recovery is L%d, want L%d", got, afterFirst.lease)
	}

	// Whatever names a lost number is refused.
	gone := ledger.LeaseID(lost.lease)
	if res := chained.usage(chained.record(gone, ledger.Totals{WallMs: 1}, false)); res.Status != ledger.RecordUnknownLease {
		t.Errorf("a record of a lost lease: got status %d", res.Status)
	}
	for _, cmd := range []ledger.Command{&ledger.CloseLease{Lease: gone, Reason: ledger.CloseOperator}, &ledger.TopUpLease{Lease: gone, Slices: 1},
		&ledger.ConfirmWithdrawal{Withdrawal: ledger.WithdrawalID(lost.withdrawal), Ref: "tx"}} {
		chained.refused(cmd, ledger.CodeNotFound)
	}
}

func TestM16_PayoutsWaitForAnOperator(t *testing.T) {
	backup, _ := pooled(t, 0, 0)
	backup.must(&ledger.SecondRevision{})
	backup.must(&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: joule, Ref: "sold"})
	backup.must(&ledger.SupplierDeposit{Supplier: "west-dc", Amount: joule, Ref: "in"})
	backup.must(&ledger.SetPayoutAddress{Party: ledger.PartySupplier, Name: "west-dc", Currency: ledger.JOULE, To: "0xa", AutoFrom: 1})
	backup.must(payout(usd))
	backup.must(payout(2 * usd))
	backup.refused(&ledger.ConfirmRecovery{Why: "checked"}, ledger.CodeNotFound)

	b := backup.restored(1000)
	b.l = throughSnapshot(t, b.l)
	redirect := &ledger.SetPayoutAddress{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, To: "thief"}
	for _, cmd := range []ledger.Command{payout(1), &ledger.ClaimWithdrawal{Withdrawal: 1, Operator: "ann"}, &ledger.CancelWithdrawal{Withdrawal: 1},
		&ledger.StartPayout{Withdrawal: 1, Currency: ledger.USD, Amount: usd, To: "iban", Operator: "till"},
		&ledger.CloseCustomer{Customer: "acme", Why: "leaves", USDTo: "iban"},
		&ledger.Order{By: "revoked", Role: ledger.RoleCustomer, Command: redirect}} {
		b.refused(cmd, ledger.CodeInsufficient)
	}
	if w, _ := b.l.Withdrawal(1); b.l.PayoutBlocked(b.now, &w) == "" || len(b.l.DuePayouts()) > 0 {
		t.Errorf("a withdrawal is offered for payment, or %v are due", b.l.DuePayouts())
	}

	// The operator records what was paid in the lost history.
	b.must(&ledger.ConfirmWithdrawal{Withdrawal: 1, Ref: "paid"})
	b.must(&ledger.Withdraw{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: usd, Ref: "paid too"})
	b.refused(&ledger.ConfirmRecovery{}, ledger.CodeInvalid)
	b.must(&ledger.ConfirmRecovery{Why: "checked"})
	b.refused(&ledger.CancelWithdrawal{Withdrawal: 2}, ledger.CodeClosed) // its claim may have been lost
	b.must(&ledger.ClaimWithdrawal{Withdrawal: 2, Operator: "ann"})
	if len(b.l.DuePayouts()) != 1 {
		t.Errorf("got %v as due, want the supplier's payout", b.l.DuePayouts())
	}
}

// The standby got the slot under epoch 2, which the backup doesn't have.
func TestM16_AMemberWithALostEpochIsPaidAndEnds(t *testing.T) {
	backup, ids := pooled(t, 2, 1)
	standby := ids[1]
	b := backup.restored(10_000)
	if !b.l.LostEpoch(standby, 2) || b.l.LostEpoch(ids[0], 1) || b.l.LostEpoch(standby, 0) {
		t.Error("only the standby's epoch 2 is lost")
	}
	// A supplier may claim any active time under it: that isn't paid.
	if res := b.usage(b.of(standby, 2, 5000, 4000)); res.Status != ledger.RecordAccepted || res.Charged != 1200 {
		t.Errorf("got %+v, want 1200 nUSD for the standby time alone", res)
	}
	epoch := uint32(b.must(&ledger.ActivateSlot{Slot: 1, After: 1, Lease: standby, Until: b.now, Why: ledger.MoveLeaving}).ID)
	b.now += 1000
	b.usage(b.of(standby, 2, 6000, 4000)) // it was still on its way
	last := b.of(standby, epoch, 1000, 4000)
	last.Final = true
	b.usage(sealed(last))
	if le := b.lease(standby); le.Reason != ledger.CloseFinished || le.ChargedNUSD != 2200 {
		t.Errorf("the lease ended for reason %d with %d nUSD, want it finished with 2200", le.Reason, le.ChargedNUSD)
	}

	young := b.open("young", func(c *ledger.OpenLease) { c.Slots = 1 })
	if res := b.usage(b.of(young, 2, 1, 0)); res.Status != ledger.RecordInvalid || b.l.LostEpoch(young, 2) {
		t.Errorf("a lease from after the recovery claims a lost epoch: got status %d", res.Status)
	}
}
