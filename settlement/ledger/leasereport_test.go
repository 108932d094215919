package ledger_test

import (
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

// reportBench has a supplier without a stake, whose leases earn 1 USD, or 20 JOULE, a minute.
func reportBench(t *testing.T) *bench {
	b := cardBench(t, &ledger.SecondRevision{})
	b.deposit("wire", 1000, 0)
	return b
}

func reportOf(lease ledger.LeaseID) *ledger.ReportLease {
	return &ledger.ReportLease{Lease: lease, Customer: "acme", Hash: ledger.Hash{1}, Why: "zeros"}
}

func (b *bench) report(lease ledger.LeaseID) ledger.FineID {
	b.t.Helper()
	return ledger.FineID(b.must(reportOf(lease)).ID)
}

func (b *bench) upholding(id ledger.FineID, operator string) *ledger.ProposeFine {
	f, _ := b.l.Fine(id)
	return &ledger.ProposeFine{FineCase: f.Case, Operator: operator, Why: "repeated"}
}

func TestF7_AnUpheldReportRefundsTheCustomer(t *testing.T) {
	b := reportBench(t)
	b.spend("dc-1", 10)
	id := b.report(b.spend("dc-1", 5))
	b.wantPayable(9) // the lease's 5 USD and the minimum are held
	b.wantHold(ledger.HoldReport, b.now+7*oneDay)

	b.refused(&ledger.ApproveFine{Fine: id, Operator: "bob"}, ledger.CodeForbidden)
	b.must(&ledger.AppealFine{Fine: id, Supplier: "west-dc", Why: "bad memory"})
	b.refused(&ledger.AppealFine{Fine: id, Supplier: "west-dc", Why: "again"}, ledger.CodeClosed)
	b.now += 6 * oneDay
	b.must(b.upholding(id, "ann"))
	b.refused(b.upholding(id, "bob"), ledger.CodeClosed)
	b.refused(&ledger.ApproveFine{Fine: id, Operator: "ann"}, ledger.CodeSameOperator)
	b.now += 6 * oneDay
	b.must(&ledger.Tick{})
	b.wantPayable(9)
	b.must(&ledger.ApproveFine{Fine: id, Operator: "bob"})
	b.wantPayable(9) // now they are in escrow
	b.must(&ledger.AppealFine{Fine: id, Supplier: "west-dc", Why: "the answer didn't use this up"})
	if record, _ := b.l.HostRecord(1); record.Faults != 0 {
		t.Errorf("the host's rank fell before the fine was final: %+v", record)
	}

	b.now += 7 * oneDay
	b.must(&ledger.Tick{})
	b.wantPayable(9)
	if got := b.balance("customer/acme", ledger.JOULE); got != 5*20*joule {
		t.Errorf("the customer got %d nJ, want the 5 USD that it paid", got)
	}
	if record, _ := b.l.HostRecord(1); record.FaultsAt(b.now) != 5*ledger.WholeFault {
		t.Errorf("got the record %+v, want five faults", record)
	}
	if f, _ := b.l.Fine(id); f.Report.Answer != "bad memory" || f.Report.Claim != "zeros" {
		t.Errorf("got %+v, want what both parties said", f.Report)
	}
}

func TestF7_AReportBlocksAWithdrawalThatWasRequested(t *testing.T) {
	b := reportBench(t)
	lease := b.spend("dc-1", 5)
	claim := &ledger.ClaimWithdrawal{Withdrawal: ledger.WithdrawalID(b.must(earningsRequest(5 * 20 * joule)).ID), Operator: "till"}
	id := b.report(lease)
	if res := b.apply(claim); res.Code == ledger.CodeOK {
		t.Fatal("the earnings of a reported lease were paid out")
	}
	b.must(&ledger.VoidFine{Fine: id, Operator: "ann", Why: "the results were right"})
	b.must(claim)
}

func TestF7_AWithdrawalDoesNotEvadeTheFine(t *testing.T) {
	b := reportBench(t)
	lease := b.spend("dc-1", 5)
	withdrawal := ledger.WithdrawalID(b.must(earningsRequest(5 * 20 * joule)).ID)
	id := b.report(lease)
	b.must(b.upholding(id, "ann"))
	b.refused(&ledger.ApproveFine{Fine: id, Operator: "bob"}, ledger.CodeForbidden)
	b.must(&ledger.CancelWithdrawal{Withdrawal: withdrawal})
	b.must(&ledger.ApproveFine{Fine: id, Operator: "bob"})
	if f, _ := b.l.Fine(id); f.Plan.Remedy != 5*20*joule {
		t.Errorf("the customer is to get %d nJ, want the 5 USD that it paid", f.Plan.Remedy)
	}
}

func TestF8_AReportAloneMovesNoMoney(t *testing.T) {
	b := reportBench(t)
	rejected, ignored := b.spend("dc-1", 5), b.spend("dc-1", 7)
	before := string(b.balances())
	first, second := b.report(rejected), b.report(ignored)
	f, _ := b.l.Fine(second)
	b.refused(&ledger.IssueFine{FineCase: f.Case}, ledger.CodeInvalid)
	b.must(&ledger.VoidFine{Fine: first, Operator: "ann", Why: "no"})
	b.wantPayable(4)
	b.now += 7 * oneDay
	b.wantPayable(12)
	b.must(&ledger.Tick{})
	b.refused(b.upholding(second, "ann"), ledger.CodeClosed)
	if record, _ := b.l.HostRecord(1); string(b.balances()) != before || record.Faults != 0 {
		t.Errorf("balances or the host's record %+v have changed", record)
	}
}

func TestF8_ReportsAreLimited(t *testing.T) {
	b := reportBench(t)
	b.must(&ledger.CreateCustomer{Name: "other", Namespace: "other", PayIn: ledger.USD})
	old := b.spend("dc-1", 1)
	b.now += 7 * oneDay
	b.refused(reportOf(old), ledger.CodeClosed)
	b.refused(reportOf(999), ledger.CodeNotFound)

	var open []ledger.FineID
	for range ledger.OpenReportsMax {
		lease := b.spend("dc-1", 1)
		b.refused(&ledger.ReportLease{Lease: lease, Customer: "other", Why: "a rival's"}, ledger.CodeForbidden)
		open = append(open, b.report(lease))
		b.refused(reportOf(lease), ledger.CodeExists)
	}
	next, last := b.spend("dc-1", 1), b.spend("dc-1", 1)
	b.refused(reportOf(next), ledger.CodeForbidden)

	for _, id := range open {
		b.must(&ledger.VoidFine{Fine: id, Operator: "ann", Why: "no"})
	}
	b.report(next)
	b.wantPayable(ledger.OpenReportsMax + 3)
	b.refused(reportOf(last), ledger.CodeForbidden)

	b.now += 30 * oneDay
	b.report(b.spend("dc-1", 1))
	b.wantPayable(ledger.OpenReportsMax + 2) // the rejections have expired, so the new report holds again
}

// Servers before KindReportLease refuse the new reason, and a rolling upgrade must not make them differ.
func TestWrongResultsNeedAReport(t *testing.T) {
	b := reportBench(t)
	unreported := ledger.FineCase{Lease: b.spend("dc-1", 1), Reason: ledger.FineWrongResults, Evidence: []ledger.Evidence{{Entry: b.l.EntryCount()}}}
	if res := b.apply(&ledger.ProposeFine{FineCase: unreported, Operator: "ann", Why: "w"}); res.Msg != "reason must be 1 to 7, got 8" {
		t.Errorf("got %q", res.Msg)
	}
	schedule := b.l.Policy().Fines
	schedule.Rules = []ledger.FineRule{{Reason: ledger.FineWrongResults}}
	b.refused(&ledger.SetFineSchedule{FineSchedule: schedule}, ledger.CodeInvalid)
}
