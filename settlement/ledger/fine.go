package ledger

import (
	"cmp"
	"slices"
)

// UnbondingPart is what a fine took from one unbonding.
type UnbondingPart struct {
	Unbonding UnbondingID
	Amount    NJ
}

func (p *UnbondingPart) Fields(f *Fields) {
	Num(f, "unbonding", &p.Unbonding)
	Num(f, "amount", &p.Amount)
}

// FineReason is what a fine is for. Replicated numbers: append only.
type FineReason uint8

// The fine reasons. Those whose side is not the supplier's are there to be
// refused by name (rule T4).
const (
	FineEquivocation FineReason = 1 // two contents under one record sequence (rule U3); the ledger's own evidence
	FineHostLost     FineReason = 2 // the host fell silent with the lease running; the ledger's own evidence
	FineBreach       FineReason = 3 // what only people can judge: two operators
	FineNetwork      FineReason = 4
	FineWorkload     FineReason = 5
	FineFunds        FineReason = 6
	FinePlatform     FineReason = 7
	FineWrongResults FineReason = 8 // a customer's report, upheld by two operators; no command but ReportLease opens it
)

// FaultSide is whose fault a stop or an offence is (rule T4).
type FaultSide uint8

// The sides.
const (
	SideNone     FaultSide = 0 // nobody's
	SideSupplier FaultSide = 1
	SideWorkload FaultSide = 2
	SideFunds    FaultSide = 3
	SideNetwork  FaultSide = 4
	SidePlatform FaultSide = 5
)

// SetFineSchedule publishes the schedule of fines (rule F3), all at once. It
// holds for fines from then on.
type SetFineSchedule struct{ FineSchedule }

func (*SetFineSchedule) Kind() CommandKind { return KindSetFineSchedule }

// FineSchedule says what a fine comes to. Shares are of the required stake at
// the moment of the fine.
type FineSchedule struct {
	AppealMs  uint64     // a fine is final after it (rule F4); a proposal lapses after it
	RepeatMs  uint64     // offences of one reason within it count as repeats
	DayCapPPM uint32     // the most of the required stake that is fined within 24 hours
	Rules     []FineRule // by reason, ascending; a reason without one can't be fined
}

func (s *FineSchedule) Fields(f *Fields) {
	Num(f, "appeal_ms", &s.AppealMs)
	Num(f, "repeat_ms", &s.RepeatMs)
	Num(f, "day_cap_ppm", &s.DayCapPPM)
	List(f, "rules", &s.Rules)
}

// FineRule is the line of the schedule for one reason.
type FineRule struct {
	Reason    FineReason
	SharePPM  uint32 // of the required stake
	Grace     uint32 // so many offences within RepeatMs are recorded and cost nothing
	RepeatPPM uint32 // each further one costs this share of the one before; 1,000,000: the same
	RemedyMs  uint64 // the harmed customer gets what this much of the lease is worth, at most the fine
}

func (r *FineRule) Fields(f *Fields) {
	Num(f, "reason", &r.Reason)
	Num(f, "share_ppm", &r.SharePPM)
	Num(f, "grace", &r.Grace)
	Num(f, "repeat_ppm", &r.RepeatPPM)
	Num(f, "remedy_ms", &r.RemedyMs)
}

// FineCase is an offence: who, what, and how that is known.
type FineCase struct {
	Supplier string  // "": the lease's
	Lease    LeaseID // whose customer was harmed; 0: none, for a breach alone
	Reason   FineReason
	Evidence []Evidence // 1 to EvidenceMax; each serves one fine only
}

func (c *FineCase) Fields(f *Fields) {
	f.Text("supplier", &c.Supplier)
	Num(f, "lease", &c.Lease)
	Num(f, "reason", &c.Reason)
	List(f, "evidence", &c.Evidence)
}

// IssueFine fines for what the ledger itself has seen: equivocation and lost
// hosts. The evidence must be the ledger's own (see Ledger.Offence). Result.ID
// is the fine's id.
type IssueFine struct{ FineCase }

func (*IssueFine) Kind() CommandKind { return KindIssueFine }

// ProposeFine asks for a fine that a second operator must approve. Result.ID
// is the fine's id.
type ProposeFine struct {
	FineCase
	Operator string
	Why      string
}

func (*ProposeFine) Kind() CommandKind { return KindProposeFine }

func (c *ProposeFine) Fields(f *Fields) {
	c.FineCase.Fields(f)
	f.Text("operator", &c.Operator)
	f.Text("why", &c.Why)
}

// ApproveFine issues a proposed fine. Operator is another one than who proposed
// it.
type ApproveFine struct {
	Fine     FineID
	Operator string
}

func (*ApproveFine) Kind() CommandKind { return KindApproveFine }

func (c *ApproveFine) Fields(f *Fields) {
	Num(f, "fine", &c.Fine)
	f.Text("operator", &c.Operator)
}

// AppealFine contests a fine within its window. Operators then have a whole
// window from here to void it, before it is final. For a report that isn't
// decided, it records the supplier's answer instead.
type AppealFine struct {
	Fine     FineID
	Supplier string // the fined one
	Why      string
}

func (*AppealFine) Kind() CommandKind { return KindAppealFine }

func (c *AppealFine) Fields(f *Fields) {
	Num(f, "fine", &c.Fine)
	f.Text("supplier", &c.Supplier)
	f.Text("why", &c.Why)
}

// VoidFine takes back a fine that is not final, or a proposal: what was taken
// goes back where it came from.
type VoidFine struct {
	Fine     FineID
	Operator string
	Why      string
}

func (*VoidFine) Kind() CommandKind { return KindVoidFine }

func (c *VoidFine) Fields(f *Fields) {
	Num(f, "fine", &c.Fine)
	f.Text("operator", &c.Operator)
	f.Text("why", &c.Why)
}

// FineScheduleSet records a new schedule.
type FineScheduleSet struct{ FineSchedule }

func (*FineScheduleSet) Kind() EntryKind { return EntryFineSchedule }

// FineProposed records a proposed fine.
type FineProposed struct {
	ID            FineID
	Supplier      SupplierID
	Lease         LeaseID
	Reason        FineReason
	Evidence      []Evidence
	Operator, Why string
	LapsesAt      Time
}

func (*FineProposed) Kind() EntryKind { return EntryFineProposed }

func (p *FineProposed) Fields(f *Fields) {
	Num(f, "id", &p.ID)
	Num(f, "supplier", &p.Supplier)
	Num(f, "lease", &p.Lease)
	Num(f, "reason", &p.Reason)
	List(f, "evidence", &p.Evidence)
	f.Text("operator", &p.Operator)
	f.Text("why", &p.Why)
	Num(f, "lapses_at", &p.LapsesAt)
}

func (p *FineProposed) lease() LeaseID { return p.Lease }

// FineIssued records a fine with all that its amount follows from; the
// transfers to escrow follow it, in the order of their sources.
type FineIssued struct {
	ID       FineID
	Plan     FinePlan
	Evidence []Evidence
	Approved string // the second operator of a manual fine; "" for the ledger's own evidence
}

func (*FineIssued) Kind() EntryKind { return EntryFineIssued }

func (i *FineIssued) Fields(f *Fields) {
	Num(f, "id", &i.ID)
	i.Plan.Fields(f)
	List(f, "evidence", &i.Evidence)
	f.Text("approved", &i.Approved)
}

func (i *FineIssued) lease() LeaseID { return i.Plan.Lease }

// FineChanged records a step of a fine. The transfers out of escrow follow it.
type FineChanged struct {
	ID      FineID
	State   FineState
	By, Why string // who appealed or voided, and why
	FinalAt Time   // from now on
}

func (*FineChanged) Kind() EntryKind { return EntryFineChanged }

func (c *FineChanged) Fields(f *Fields) {
	Num(f, "id", &c.ID)
	Num(f, "state", &c.State)
	f.Text("by", &c.By)
	f.Text("why", &c.Why)
	Num(f, "final_at", &c.FinalAt)
}

// ownEvidence says whether the ledger itself has seen the offence.
func (l *Ledger) ownEvidence(c *FineCase) Result {
	var ck check
	c.validate(&ck)
	if res, ok := ck.result(); !ok {
		return res
	}
	if c.Reason.Side() != SideSupplier {
		return Result{} // planFine refuses it by name
	}
	if c.Reason == FineBreach || c.Lease == 0 {
		return refuse(CodeForbidden, "a fine for %s without the ledger's own evidence needs two operators: propose it", c.Reason)
	}
	o, ok := l.Offence(c.Lease, c.Reason)
	if !ok {
		return refuse(CodeEvidence, "the ledger has seen no %s on lease %d", c.Reason, c.Lease)
	}
	if len(c.Evidence) != 1 || c.Evidence[0] != o.Evidence {
		return refuse(CodeEvidence, "the evidence for %s on lease %d is entry %d with hash %x and nothing else",
			c.Reason, c.Lease, o.Evidence.Entry, o.Evidence.Hash)
	}
	return Result{}
}

func (l *Ledger) issueFine(c *IssueFine) Result {
	if res := l.ownEvidence(&c.FineCase); res.Code != CodeOK {
		return res
	}
	plan, res := l.planFine(&c.FineCase, l.now)
	if res.Code != CodeOK {
		return res
	}
	id := l.addFine(&Fine{Case: cloneCase(&c.FineCase), Opened: l.now, Plan: plan})
	l.issue(id, plan, "")
	return Result{ID: uint64(id)}
}

func (l *Ledger) proposeFine(c *ProposeFine) Result {
	var ck check
	ck.name("operator", c.Operator)
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	if report, ok := l.reportFor(&c.FineCase); ok {
		return l.upholdReport(report.ID, c)
	}
	plan, res := l.planFine(&c.FineCase, l.now)
	if res.Code != CodeOK {
		return res
	}
	f := Fine{State: FineProposedState, Case: cloneCase(&c.FineCase), Opened: l.now, Ends: plan.FinalAt, Proposed: c.Operator, Why: c.Why,
		Plan: FinePlan{Supplier: plan.Supplier, Lease: plan.Lease, Customer: plan.Customer, Reason: plan.Reason}}
	id := l.addFine(&f)
	l.due.push(dueItem{at: f.Ends, kind: dueFine, id: uint32(id)})
	l.note(&FineProposed{ID: id, Supplier: plan.Supplier, Lease: c.Lease, Reason: c.Reason,
		Evidence: f.Case.Evidence, Operator: c.Operator, Why: c.Why, LapsesAt: f.Ends})
	return Result{ID: uint64(id)}
}

func cloneCase(c *FineCase) FineCase {
	again := *c
	again.Evidence = slices.Clone(c.Evidence)
	return again
}

func (l *Ledger) addFine(f *Fine) FineID {
	i, row := l.fines.add()
	*row = *f
	row.ID = FineID(i)
	l.casesOf[f.Plan.Supplier] = append(l.casesOf[f.Plan.Supplier], row.ID)
	if f.IsReport() {
		l.reportsOf[f.Plan.Customer] = append(l.reportsOf[f.Plan.Customer], row.ID)
		l.reported[f.Case.Lease] = row.ID
	}
	return row.ID
}

// fine finds a fine that a command may still change.
func (l *Ledger) fine(id FineID) (*Fine, Result) {
	if id == 0 || int(id) > l.fines.len() {
		return nil, refuse(CodeNotFound, "fine %d not found", id)
	}
	f := l.fines.edit(int(id))
	switch {
	case f.State != FineProposedState && f.State != FineInEscrow && f.State != FineAppealed:
		return nil, refuse(CodeClosed, "fine %d is %s", id, f.State)
	case l.now >= f.Ends:
		// What comes of it is for the next Tick, but its window is over.
		return nil, refuse(CodeClosed, "the window of fine %d ended at %d", id, f.Ends)
	}
	return f, Result{}
}

func (l *Ledger) approveFine(c *ApproveFine) Result {
	var ck check
	ck.name("operator", c.Operator)
	if res, ok := ck.result(); !ok {
		return res
	}
	f, res := l.fine(c.Fine)
	switch {
	case res.Code != CodeOK:
		return res
	case f.State != FineProposedState:
		return refuse(CodeClosed, "fine %d is %s, not proposed", c.Fine, f.State)
	case f.AwaitsOperator():
		return refuse(CodeForbidden, "fine %d is a customer's report, which another operator must uphold first: `joule fine uphold %[1]d`", c.Fine)
	case f.Proposed == c.Operator:
		return refuse(CodeSameOperator, "fine %d was proposed by %q, who can't approve it too", c.Fine, c.Operator)
	}
	plan, res := l.planFine(&f.Case, l.now)
	if res.Code != CodeOK {
		return res
	}
	if withdrawal, evades := l.evadingWithdrawal(f); evades {
		return refuse(CodeForbidden, "withdrawal %d has earnings that fine %d would take: cancel it first, or wait until it has ended", withdrawal, c.Fine)
	}
	l.cancelEnd(f)
	l.issue(c.Fine, plan, c.Operator)
	return Result{ID: uint64(c.Fine)}
}

// issue takes the fine into escrow.
func (l *Ledger) issue(id FineID, plan FinePlan, approved string) {
	f := l.fines.edit(int(id))
	book := l.bookOf(plan.Supplier)
	if book != nil {
		l.reprice(book, l.planFineRepricing(&plan, l.now)) // planSources has counted on the same
		f.FromClaim = l.valueFine(book, &plan, l.now)
	}
	if book != nil && l.follows(RevisionUndo) {
		balance := NJ(l.balance(l.suppliers.get(int(plan.Supplier)).joule))
		f.FromClaim.Issue = fineIssue{periods: onlyPeriod(book.latest().number), left: balance - plan.FromEarnings + book.sold}
	}
	if le := l.reportedLease(f); le != nil && l.follows(RevisionClaims) {
		f.FromClaim.leasePaid = le.Paid
	}
	f.State, f.Plan, f.Issued, f.Ends, f.Approved = FineInEscrow, plan, l.now, plan.FinalAt, approved
	l.linkFine(f)
	l.due.push(dueItem{at: f.Ends, kind: dueFine, id: uint32(id)})

	s := l.suppliers.get(int(plan.Supplier))
	escrow := AccountID(0)
	if plan.Taken() > 0 {
		escrow = l.escrowAccount()
	}
	l.note(&FineIssued{ID: id, Plan: plan, Evidence: f.Case.Evidence, Approved: approved})
	t := Transfer{Credit: escrow, Reason: ReasonFine, Lease: plan.Lease, Ref: ref("fine", id)}
	l.moveSome(t, s.joule, escrow, plan.FromEarnings)
	l.moveSome(t, s.stake, escrow, plan.FromStake)
	// What would leave soonest goes first.
	left := plan.FromUnbonding
	open := slices.Clone(l.unbondingsOf[plan.Supplier])
	slices.SortFunc(open, func(a, b UnbondingID) int {
		x, y := l.unbondings.get(int(a)), l.unbondings.get(int(b))
		return cmp.Or(cmp.Compare(x.Matures, y.Matures), cmp.Compare(a, b))
	})
	for _, u := range open {
		row := l.unbondings.edit(int(u))
		if n := min(left, row.Amount); n > 0 {
			row.Amount -= n
			left -= n
			f.Parts = append(f.Parts, UnbondingPart{Unbonding: u, Amount: n})
			l.moveSome(t, s.unbonding, escrow, n)
		}
	}
	l.settleBook(book, 0)
}

// issued says whether the fine ever was one, and not a proposal alone.
func (f *Fine) issued() bool {
	return f.State == FineInEscrow || f.State == FineAppealed || f.State == FineFinal ||
		f.State == FineVoided && (f.Proposed == "" && !f.IsReport() || f.Approved != "")
}

// linkFine puts an issued fine on its supplier's record, and uses its evidence
// up.
func (l *Ledger) linkFine(f *Fine) {
	l.finesOf[f.Plan.Supplier] = append(l.finesOf[f.Plan.Supplier], f.ID)
	for _, e := range f.Case.Evidence {
		l.evidenceUsed[e.Entry] = f.ID
	}
}

// moveSome is transfer of t between two accounts, unless the amount is 0.
func (l *Ledger) moveSome(t Transfer, from, to AccountID, amount NJ) {
	if amount > 0 {
		t.Debit, t.Credit, t.Amount = from, to, int64(amount)
		l.transfer(&t)
	}
}

func (l *Ledger) appealFine(c *AppealFine) Result {
	var ck check
	ck.name("supplier", c.Supplier)
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	f, res := l.fine(c.Fine)
	switch {
	case res.Code != CodeOK:
		return res
	case l.supplierName(f.Plan.Supplier) != c.Supplier:
		return refuse(CodeForbidden, "fine %d is not of supplier %q", c.Fine, c.Supplier)
	case f.State == FineProposedState && f.IsReport():
		return l.answerReport(f, c)
	case f.State != FineInEscrow:
		return refuse(CodeClosed, "fine %d is %s: only one that was issued can be appealed, once", c.Fine, f.State)
	}
	l.cancelEnd(f)
	f.State, f.Appeal, f.Ends = FineAppealed, c.Why, later(l.now, l.policy.Fines.AppealMs)
	l.due.push(dueItem{at: f.Ends, kind: dueFine, id: uint32(c.Fine)})
	l.note(&FineChanged{ID: c.Fine, State: f.State, By: c.Supplier, Why: c.Why, FinalAt: f.Ends})
	return Result{ID: uint64(c.Fine)}
}

func (l *Ledger) voidFine(c *VoidFine) Result {
	var ck check
	ck.name("operator", c.Operator)
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	f, res := l.fine(c.Fine)
	if res.Code != CodeOK {
		return res
	}
	voided := undone{supplier: f.Plan.Supplier, began: f.Issued, toBalance: f.Plan.FromEarnings, toStake: f.Plan.FromStake}
	if f.State == FineProposedState {
		voided.began = l.now // it has taken nothing
	}
	l.cancelEnd(f)
	f.State, f.By, f.ByWhy, f.Ends = FineVoided, c.Operator, c.Why, l.now
	l.note(&FineChanged{ID: c.Fine, State: f.State, By: c.Operator, Why: c.Why, FinalAt: f.Ends})
	l.returnFine(f)
	l.settleUndone(l.bookOf(f.Plan.Supplier), voided)
	return Result{ID: uint64(c.Fine)}
}

// returnFine gives back what a voided fine has in escrow.
func (l *Ledger) returnFine(f *Fine) {
	if f.Plan.Taken() == 0 {
		return
	}
	s := l.suppliers.get(int(f.Plan.Supplier))
	escrow := l.escrowAccount()
	t := Transfer{Reason: ReasonFineReturn, Lease: f.Plan.Lease, Ref: retakenRef(f.ID)}
	addedEarnings := min(f.FromClaim.Issue.added, f.Plan.FromEarnings)
	addedStake := f.FromClaim.Issue.added - addedEarnings
	l.moveSome(t, escrow, s.joule, addedEarnings)
	l.moveSome(t, escrow, s.stake, addedStake)
	t.Ref = ref("fine", f.ID)
	l.moveSome(t, escrow, s.joule, f.Plan.FromEarnings-addedEarnings)
	l.moveSome(t, escrow, s.stake, f.Plan.FromStake-addedStake)
	for _, part := range f.Parts {
		if u := l.unbondings.edit(int(part.Unbonding)); u.Ended {
			l.moveSome(t, escrow, s.joule, part.Amount)
		} else {
			u.Amount += part.Amount
			l.moveSome(t, escrow, s.unbonding, part.Amount)
		}
	}
}

// fineDue ends a fine or a proposal whose window is over (rule F4): the harmed
// customer's remedy first, the rest to the treasury.
func (l *Ledger) fineDue(id FineID) {
	f := l.fines.edit(int(id))
	if l.now < f.Ends {
		return // it was put off
	}
	switch f.State {
	case FineProposedState:
		f.State = FineLapsed
	case FineInEscrow, FineAppealed:
		f.State = FineFinal
	default:
		return
	}
	l.note(&FineChanged{ID: id, State: f.State, FinalAt: f.Ends})
	if f.State == FineFinal && f.IsReport() {
		l.lowerRank(f)
		l.noteConviction(f)
		l.holdRemedy(f.Case.Lease)
	}
	if f.State != FineFinal {
		return
	}
	l.forfeit(f)
	l.deductFinalFine(f)
	if f.Plan.Taken() > 0 {
		l.treasuryGained()
	}
}

// forfeit pays out what a final fine has in escrow.
func (l *Ledger) forfeit(f *Fine) {
	if f.Plan.Taken() == 0 {
		return
	}
	escrow := l.escrowAccount()
	t := Transfer{Lease: f.Plan.Lease, Ref: ref("fine", f.ID), Reason: ReasonRemedy}
	if f.Plan.Remedy > 0 {
		l.moveSome(t, escrow, l.customers.get(int(f.Plan.Customer)).account(JOULE), f.Plan.Remedy)
	}
	t.Reason = ReasonForfeit
	l.moveSome(t, escrow, treasuryJoule, f.Plan.Taken()-f.Plan.Remedy)
}

// String returns the state's name.
func (s FineState) String() string {
	return nameOf(s, "proposed", "in escrow", "appealed", "final", "voided", "lapsed")
}

// FineCount returns how many fines and proposals there are; ids run from 1 to
// it.
func (l *Ledger) FineCount() FineID { return FineID(l.fines.len()) }

// Fine returns a fine. Its lists may not be changed.
func (l *Ledger) Fine(id FineID) (Fine, bool) { return rowOf(&l.fines, id) }

// RemediedLeases returns a customer's leases whose fines have a remedy, and ended in a period.
func (l *Ledger) RemediedLeases(id CustomerID, from, to Time) (leases []LeaseID) {
	for _, f := range l.fines.all() {
		if f.Plan.Customer == id && f.State == FineFinal && f.Plan.Remedy > 0 && f.Ends >= from && f.Ends < to {
			leases = append(leases, f.Plan.Lease)
		}
	}
	return leases
}

// NextFineOf returns a supplier's first fine or proposal above after, or a number above FineCount.
func (l *Ledger) NextFineOf(id SupplierID, after FineID) FineID {
	return l.nextFineIn(l.casesOf[id], after)
}

func (l *Ledger) nextFineIn(own []FineID, after FineID) FineID {
	at, found := slices.BinarySearch(own, after)
	if found {
		at++
	}
	if at == len(own) {
		return l.FineCount() + 1
	}
	return own[at]
}

// NextOpenFine returns the first fine or proposal above after that hasn't ended, or a number above FineCount.
func (l *Ledger) NextOpenFine(after FineID) FineID {
	next := l.FineCount() + 1
	for _, item := range l.due {
		id := FineID(item.id)
		if item.kind == dueFine && id > after && id < next && l.fines.get(int(id)).State <= FineAppealed {
			next = id
		}
	}
	return next
}
