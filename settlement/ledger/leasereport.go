package ledger

import "math"

// A customer can report a lease whose results were wrong (rules F7, F8). The report is a fine that
// no operator has proposed yet. One operator upholds it with ProposeFine and another approves it, or
// one rejects it with VoidFine. Until then it moves no money, but holds what the lease has earned.

const (
	// ReportFineMin is the least that an upheld report costs a supplier beyond the lease's earnings.
	ReportFineMin NUSD = 1 * nano
	// OpenReportsMax is how many undecided reports a customer may have.
	OpenReportsMax = 20
	// RejectedReportsMax is the number of rejected reports, within the schedule's RepeatMs, from which on a
	// customer's reports hold nothing, and only one may be undecided.
	RejectedReportsMax = 2
	// wrongResultsFaults is the weight that a final fine for wrong results adds to its host's faults.
	wrongResultsFaults = 5 * WholeFault
	// convictionMs is for how long after such a fine all hosts of its supplier rank last.
	convictionMs = 90 * dayMs
)

// Report is what a fine for wrong results has beyond other fines.
type Report struct {
	Claim  string // the customer's
	Answer string // the supplier's; "": none yet
	Holds  bool   // the lease's earnings are held until the decision
}

// Fields implements Lister.
func (r *Report) Fields(f *Fields) {
	f.Text("claim", &r.Claim)
	f.Text("answer", &r.Answer)
	f.Bool("holds", &r.Holds)
}

// IsReport reports whether the fine began with a customer's report.
func (f *Fine) IsReport() bool { return f.Case.Reason == FineWrongResults }

// AwaitsOperator reports whether the fine is a report that no operator has upheld or rejected.
func (f *Fine) AwaitsOperator() bool {
	return f.IsReport() && f.State == FineProposedState && f.Proposed == ""
}

// ReportLease opens a case against a lease's supplier. Result.ID is the fine's id.
type ReportLease struct {
	Lease    LeaseID
	Customer string // who pays for the lease
	Hash     Hash   // of the evidence, which the servers keep outside the ledger
	Why      string
}

// Kind implements Command.
func (*ReportLease) Kind() CommandKind { return KindReportLease }

// Fields implements Command.
func (c *ReportLease) Fields(f *Fields) {
	Num(f, "lease", &c.Lease)
	f.Text("customer", &c.Customer)
	f.Raw("hash", c.Hash[:])
	f.Text("why", &c.Why)
}

// LeaseReported records a report. This entry is the evidence of its fine.
type LeaseReported struct {
	ID       FineID
	Lease    LeaseID
	Hash     Hash
	Why      string
	LapsesAt Time
}

// Kind implements Fact.
func (*LeaseReported) Kind() EntryKind { return EntryLeaseReported }

// Fields implements Fact.
func (r *LeaseReported) Fields(f *Fields) {
	Num(f, "id", &r.ID)
	Num(f, "lease", &r.Lease)
	f.Raw("hash", r.Hash[:])
	f.Text("why", &r.Why)
	Num(f, "lapses_at", &r.LapsesAt)
}

func (r *LeaseReported) lease() LeaseID { return r.Lease }

func (l *Ledger) reportLease(c *ReportLease) Result {
	var ck check
	ck.name("customer", c.Customer)
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	le, ok := l.leaseRow(c.Lease)
	if !ok {
		return l.noLease(c.Lease)
	}
	if l.customerName(le.Customer) != c.Customer {
		return refuse(CodeForbidden, "lease %d is not of customer %q", c.Lease, c.Customer)
	}
	window := l.policy.Fines.AppealMs
	if le.Reason != CloseNone && l.now >= later(l.leaseTerms.get(int(c.Lease)).closed, window) {
		return refuse(CodeClosed, "lease %d ended too long ago: `joule fine schedule show` has the appeal window, which limits reports too", c.Lease)
	}
	if earlier, ok := l.ReportOf(c.Lease); ok {
		return refuse(CodeExists, "lease %d was reported already: see fine %d", c.Lease, earlier.ID)
	}
	open, rejected := l.countReports(le.Customer)
	trusted := rejected < RejectedReportsMax
	if !trusted && open > 0 {
		return refuse(CodeForbidden, "operators have rejected %d recent reports of customer %q, so it may have only one undecided report", rejected, c.Customer)
	}
	if open >= OpenReportsMax {
		return refuse(CodeForbidden, "customer %q has %d undecided reports, which is the limit", c.Customer, open)
	}

	ends := later(l.now, window)
	l.note(&LeaseReported{ID: l.FineCount() + 1, Lease: c.Lease, Hash: c.Hash, Why: c.Why, LapsesAt: ends})
	id := l.addFine(&Fine{
		State:  FineProposedState,
		Case:   FineCase{Lease: c.Lease, Reason: FineWrongResults, Evidence: []Evidence{{Entry: l.entryCount, Hash: c.Hash}}},
		Plan:   FinePlan{Supplier: l.hosts.get(int(le.Host)).supplier, Lease: c.Lease, Customer: le.Customer, Reason: FineWrongResults},
		Report: Report{Claim: c.Why, Holds: trusted},
		Opened: l.now,
		Ends:   ends,
	})
	l.due.push(dueItem{at: ends, kind: dueFine, id: uint32(id)})
	return Result{ID: uint64(id)}
}

// NextReportOf returns the first fine above after that a customer's report has opened, or a number above FineCount.
func (l *Ledger) NextReportOf(id CustomerID, after FineID) FineID {
	return l.nextFineIn(l.reportsOf[id], after)
}

// ReportOf returns the report of a lease.
func (l *Ledger) ReportOf(id LeaseID) (Fine, bool) { return l.Fine(l.reported[id]) }

// countReports counts a customer's undecided reports, and those that were rejected recently.
func (l *Ledger) countReports(id CustomerID) (open, rejected int) {
	for _, fine := range l.reportsOf[id] {
		f := l.fines.get(int(fine))
		switch {
		case f.State == FineProposedState && l.now < f.Ends:
			open++
		case f.State == FineVoided && uint64(l.now-f.Ends) < l.policy.Fines.RepeatMs:
			rejected++
		}
	}
	return open, rejected
}

// reportFor returns the report that a command's case names. Without a report, FineWrongResults is
// refused as an unknown reason, as servers before KindReportLease refuse it.
func (l *Ledger) reportFor(c *FineCase) (Fine, bool) {
	if c.Reason != FineWrongResults {
		return Fine{}, false
	}
	return l.ReportOf(c.Lease)
}

// upholdReport makes a report an operator's proposal. The second operator gets a whole window.
func (l *Ledger) upholdReport(id FineID, c *ProposeFine) Result {
	f, res := l.fine(id)
	if res.Code != CodeOK {
		return res
	}
	if !f.AwaitsOperator() {
		return refuse(CodeClosed, "fine %d was upheld already, by %q", id, f.Proposed)
	}
	if len(c.Evidence) != 1 || c.Evidence[0] != f.Case.Evidence[0] {
		return refuse(CodeEvidence, "the evidence of fine %d is entry %d with hash %x and nothing else", id, f.Case.Evidence[0].Entry, f.Case.Evidence[0].Hash)
	}
	if c.Supplier != "" && c.Supplier != l.supplierName(f.Plan.Supplier) {
		return refuse(CodeInvalid, "supplier: lease %d is of supplier %q, not of %s", c.Lease, l.supplierName(f.Plan.Supplier), quote(c.Supplier))
	}
	plan, res := l.planReport(f, l.now)
	if res.Code != CodeOK {
		return res
	}
	l.cancelEnd(f)
	f.Proposed, f.Why, f.Ends = c.Operator, c.Why, plan.FinalAt
	l.due.push(dueItem{at: f.Ends, kind: dueFine, id: uint32(id)})
	l.note(&FineProposed{ID: id, Supplier: plan.Supplier, Lease: plan.Lease, Reason: plan.Reason,
		Evidence: f.Case.Evidence, Operator: c.Operator, Why: c.Why, LapsesAt: f.Ends})
	return Result{ID: uint64(id)}
}

// answerReport records the supplier's answer to an undecided report. It doesn't use up the appeal.
func (l *Ledger) answerReport(f *Fine, c *AppealFine) Result {
	if f.Report.Answer != "" {
		return refuse(CodeClosed, "fine %d has an answer already: if it is issued, it can be appealed", f.ID)
	}
	f.Report.Answer = c.Why
	l.note(&FineChanged{ID: f.ID, State: f.State, By: c.Supplier, Why: c.Why, FinalAt: f.Ends})
	return Result{ID: uint64(f.ID)}
}

// planReport says what a report's fine would take at now: the lease's earnings, and the schedule's
// fine for a breach or ReportFineMin, whichever is more.
// The customer gets back what it paid, as far as the fine covers that.
func (l *Ledger) planReport(f *Fine, now Time) (FinePlan, Result) {
	if f.State != FineProposedState {
		return FinePlan{}, refuse(CodeClosed, "fine %d is %s, not proposed", f.ID, f.State)
	}
	if res := l.checkEvidence(f.Case.Evidence, now); res.Code != CodeOK {
		return FinePlan{}, res
	}
	le := l.leases.get(int(f.Case.Lease)) // a lease with an open fine isn't forgotten
	p := f.Plan
	p.FinalAt = later(now, l.policy.Fines.AppealMs)
	if rule, ok := l.policy.Fines.rule(FineBreach); ok {
		l.reckon(&p, rule, le, now)
	}
	penalty := max(int64(p.Amount), l.leastPenalty())
	p.Amount = NJ(addSat(penalty, int64(l.earningsOf(f.Case.Lease))))
	l.planSources(&p, now)
	p.Remedy = min(p.Taken(), l.uncompensated(&p, le))
	return p, Result{}
}

// evadingWithdrawal returns an open withdrawal that a report's hold blocks. Its money has left the supplier's
// balance, so the fine would take nothing of it, and end the hold.
func (l *Ledger) evadingWithdrawal(f *Fine) (WithdrawalID, bool) {
	if !f.Report.Holds {
		return 0, false
	}
	var blocked []AccountID
	s := l.suppliers.get(int(f.Plan.Supplier))
	if l.blockedByHolds(l.now, f.Plan.Supplier) != "" {
		blocked = []AccountID{s.joule, s.usd}
	} else if l.blockedSale(l.now, f.Plan.Supplier) != "" {
		blocked = []AccountID{s.usd}
	}
	for _, account := range blocked {
		if open := l.openWithdrawalsOf(account); len(open) > 0 {
			return open[0].ID, true
		}
	}
	return 0, false
}

// leastPenalty returns ReportFineMin at the current exchange rate.
func (l *Ledger) leastPenalty() int64 { return jouleFor(ReportFineMin, 0, l.rate().NUSDPerJoule) }

// earningsOf returns what a supplier has been paid for a lease, less what corrections have taken back.
func (l *Ledger) earningsOf(id LeaseID) NJ {
	return max(0, l.leases.get(int(id)).Paid-NJ(max(l.corrected[id].fromSupplier, 0)))
}

// reportHolds returns what a supplier's undecided reports hold at a time: the leases' earnings, and the least penalty.
func (l *Ledger) reportHolds(now Time, id SupplierID) []EarningsHold {
	var holds []EarningsHold
	for _, fine := range l.casesOf[id] {
		if f := l.fines.get(int(fine)); f.holdsEarnings(now) {
			holds = append(holds, l.reportHold(now, f))
		}
	}
	return holds
}

// holdsEarnings reports whether a fine is an undecided report that holds its lease's earnings.
func (f *Fine) holdsEarnings(now Time) bool {
	return f.Report.Holds && f.State == FineProposedState && now < f.Ends
}

func (l *Ledger) reportHold(now Time, f *Fine) EarningsHold {
	hold := l.earnedBy(f.Case.Lease)
	hold.Customer, hold.Supplier, hold.Reason, hold.Until = f.Plan.Customer, f.Plan.Supplier, HoldReport, f.Ends
	if l.follows(RevisionClaims) {
		hold.Dollars = plus(l.penaltyDollars(hold.Amount, f.Case.Lease, now), l.penaltyDollars(NJ(l.leastPenalty()), 0, now))
	}
	hold.Amount = NJ(addSat(int64(hold.Amount), l.leastPenalty()))
	return hold
}

// lowerRank adds a final fine for wrong results to its host's faults (rule H2).
func (l *Ledger) lowerRank(f *Fine) {
	r, _ := l.HostRecord(l.leases.get(int(f.Case.Lease)).Host)
	r.Faults = uint32(min(uint64(r.FaultsAt(l.now))+wrongResultsFaults, math.MaxUint32))
	r.FaultAt, r.LastFault, r.WasOutage = l.now, "it was fined for wrong results", false
	l.hostRecords.put(r)
}

// reportedLease returns the lease whose earnings a fine takes, or nil if the fine didn't begin with a report.
func (l *Ledger) reportedLease(f *Fine) *LeaseRow {
	if !f.IsReport() {
		return nil
	}
	le, _ := l.leaseRow(f.Case.Lease)
	return le
}

// noteConviction remembers a supplier's latest final fine for wrong results.
func (l *Ledger) noteConviction(f *Fine) {
	if f.State == FineFinal && f.IsReport() {
		s := l.suppliers.edit(int(f.Plan.Supplier))
		s.convicted = max(s.convicted, f.Ends)
	}
}

// ConvictedUntil returns until when a supplier's hosts rank last for wrong results (rule F7), or 0.
func (l *Ledger) ConvictedUntil(id SupplierID) Time {
	if !l.suppliers.has(int(id)) || l.suppliers.get(int(id)).convicted == 0 {
		return 0
	}
	return later(l.suppliers.get(int(id)).convicted, convictionMs)
}

// validReport reports whether a snapshot's fine has the Report that its reason asks for.
func (l *Ledger) validReport(f *Fine) bool {
	if !f.IsReport() {
		return f.Report == Report{}
	}
	if f.Report.Claim == "" || f.Plan.Customer == 0 || f.Case.Lease == 0 || len(f.Case.Evidence) != 1 {
		return false
	}
	return f.State > FineAppealed || l.leases.has(uint64(f.Case.Lease))
}
