package ledger

// RateState is what may convert, and at which rate (rule M6).
type RateState struct {
	Newest        Rate // of the history
	InForce       Rate // the newest that may convert or could last: what holds in JOULE are valued at
	Paused        PauseReason
	Since         Time // of the pause, or of its end
	OverrideUntil Time // 0: no override
	Accrued       NUSD // charged and waiting to be converted, since a pause or for the treasury's JOULE
	Treasury      NJ   // that it can be converted to
}

// WithdrawalState is where a withdrawal is. Replicated numbers.
type WithdrawalState uint8

// The states of a withdrawal.
const (
	WithdrawalOpen      WithdrawalState = 1
	WithdrawalConfirmed WithdrawalState = 2
	WithdrawalFailed    WithdrawalState = 3
)

// Withdrawal is a withdrawal in two phases.
type Withdrawal struct {
	ID        WithdrawalID
	Account   AccountID // that pays: "customer/…", "supplier/…" or "treasury"
	Currency  Currency
	Amount    int64
	To        string
	State     WithdrawalState
	Requested Time
	Ended     Time   // 0 while requested
	Text      string // the outside reference, or why it failed

	Periods periodSpan // of a supplier's request. Not in Fields: snapshots have it from RevisionClaims on
}

func (w *Withdrawal) Fields(f *Fields) {
	Num(f, "id", &w.ID)
	Num(f, "account", &w.Account)
	Num(f, "currency", &w.Currency)
	Num(f, "amount", &w.Amount)
	f.Text("to", &w.To)
	Num(f, "state", &w.State)
	Num(f, "requested", &w.Requested)
	Num(f, "ended", &w.Ended)
	f.Text("text", &w.Text)
}

// Correction is what was put right of a lease, or of a deposit.
type Correction struct {
	ID            CorrectionID
	Lease         LeaseID // 0: of a deposit
	Corrects      uint64  // sequence of the entry
	At            Time
	Legs          []CorrectionLeg // of a lease's
	Deposit       DepositMoved    // instead of legs
	Operator, Why string
}

func (c *Correction) Fields(f *Fields) {
	Num(f, "id", &c.ID)
	Num(f, "lease", &c.Lease)
	Num(f, "corrects", &c.Corrects)
	Num(f, "at", &c.At)
	List(f, "legs", &c.Legs)
	f.Text("operator", &c.Operator)
	f.Text("why", &c.Why)
}

// Stake is what a supplier has at stake and what is asked of it (rule F1).
type Stake struct {
	Supplier  SupplierID
	Bonded    NJ
	Unbonding NJ
	Required  NJ     // at the rate in force; for a lease more, what it adds comes on top
	Hosts     uint32 // enrolled
	Exposure  NUSD   // an hour's value of its open leases
}

// Unbonding is stake on its way back.
type Unbonding struct {
	ID       UnbondingID
	Supplier SupplierID
	Amount   NJ // what fines have left of it
	Started  Time
	Matures  Time
	Ended    bool
}

func (u *Unbonding) Fields(f *Fields) {
	Num(f, "id", &u.ID)
	Num(f, "supplier", &u.Supplier)
	Num(f, "amount", &u.Amount)
	Num(f, "started", &u.Started)
	Num(f, "matures", &u.Matures)
	f.Bool("ended", &u.Ended)
}

// FineState is where a fine is. Replicated numbers.
type FineState uint8

// The states of a fine.
const (
	FineProposedState FineState = 1
	FineInEscrow      FineState = 2
	FineAppealed      FineState = 3
	FineFinal         FineState = 4
	FineVoided        FineState = 5
	FineLapsed        FineState = 6 // proposed, never approved
)

// FinePlan is what a fine comes to, and why.
type FinePlan struct {
	Supplier SupplierID
	Lease    LeaseID    // 0: none
	Customer CustomerID // harmed; 0: none
	Reason   FineReason
	Required NJ     // stake, what the shares are of
	Prior    uint32 // offences for this reason within the window
	Schedule NJ     // what the schedule asks: share, grace, repeats
	Amount   NJ     // of it, within the cap of the day
	// What there is to take of it, in this order.
	FromEarnings, FromStake, FromUnbonding NJ
	Remedy                                 NJ // of what is taken, to the customer
	FinalAt                                Time
}

func (p *FinePlan) Fields(f *Fields) {
	Num(f, "supplier", &p.Supplier)
	Num(f, "lease", &p.Lease)
	Num(f, "customer", &p.Customer)
	Num(f, "reason", &p.Reason)
	Num(f, "required", &p.Required)
	Num(f, "prior", &p.Prior)
	Num(f, "schedule", &p.Schedule)
	Num(f, "amount", &p.Amount)
	Num(f, "from_earnings", &p.FromEarnings)
	Num(f, "from_stake", &p.FromStake)
	Num(f, "from_unbonding", &p.FromUnbonding)
	Num(f, "remedy", &p.Remedy)
	Num(f, "final_at", &p.FinalAt)
}

// Taken is what the fine takes; below Amount where the supplier has no more.
func (p *FinePlan) Taken() NJ { return p.FromEarnings + p.FromStake + p.FromUnbonding }

// Fine is a fine or a proposal of one.
type Fine struct {
	ID       FineID
	State    FineState
	Case     FineCase
	Plan     FinePlan // as issued; of a proposal only who and why
	Opened   Time     // proposed, or issued without a proposal
	Issued   Time
	Ends     Time   // when it becomes final, or a proposal lapses
	Proposed string // by this operator; "" for the ledger's own evidence
	Approved string
	Why      string
	Appeal   string // why it is appealed
	By       string // who voided it
	ByWhy    string
	Parts    []UnbondingPart // of Plan.FromUnbonding
	Report   Report          // not in Fields: snapshots have it only once a lease was reported

	FromClaim fineValue // not in Fields: snapshots have it from RevisionClaims on
}

func (i *Fine) Fields(f *Fields) {
	Num(f, "id", &i.ID)
	Num(f, "state", &i.State)
	i.Case.Fields(f)
	i.Plan.Fields(f)
	Num(f, "opened", &i.Opened)
	Num(f, "issued", &i.Issued)
	Num(f, "ends", &i.Ends)
	f.Text("proposed", &i.Proposed)
	f.Text("approved", &i.Approved)
	f.Text("why", &i.Why)
	f.Text("appeal", &i.Appeal)
	f.Text("by", &i.By)
	f.Text("by_why", &i.ByWhy)
	List(f, "parts", &i.Parts)
}

// Offence is the ledger's own evidence for a fine.
type Offence struct {
	Lease    LeaseID
	Reason   FineReason
	Evidence Evidence
	At       Time
	Fine     FineID // that was issued for it; 0: none
}

func (o *Offence) Fields(f *Fields) {
	Num(f, "lease", &o.Lease)
	Num(f, "reason", &o.Reason)
	o.Evidence.Fields(f)
	Num(f, "at", &o.At)
}

// Job is what a customer's Nomad job has cost over all its leases.
type Job struct {
	Charged, Held NUSD
	Leases, Open  uint32
	Budget        NUSD    // by its last lease; 0: none
	Last          LeaseID // its newest that isn't forgotten; 0: none
}

// JobByName returns a customer's job; false if it never had a lease, or is forgotten.
func (l *Ledger) JobByName(customer CustomerID, name string) (Job, bool) {
	i, ok := jobNamed(l, customer, name)
	if !ok {
		return Job{}, false
	}
	j, of := l.jobs.get(i), l.lists.ofJob.get(i)
	past := &l.jobNames.get(i).past
	out := Job{Charged: j.charged, Held: j.held, Leases: past.Leases + of.n, Open: of.open, Last: LeaseID(of.last), Budget: past.Budget}
	if out.Last > past.Last {
		out.Budget = l.leases.get(int(of.last)).Budget
	}
	return out, true
}

// Owed is what a lease's supplier has earned and not got yet (rule M6).
type Owed struct {
	Lease    LeaseID
	Supplier AccountID // the supplier's balance
	NUSD     NUSD
}

// NextOwed returns the first lease above after whose supplier waits for pay;
// false: none does.
func (l *Ledger) NextOwed(after LeaseID) (Owed, bool) {
	id, ok := l.pending.next(uint64(after) + 1)
	if !ok {
		return Owed{}, false
	}
	le := l.leases.get(int(id))
	o := Owed{Lease: LeaseID(id), Supplier: le.supplier, NUSD: le.Unconverted}
	if le.Deferred {
		o.NUSD += min(l.owed(o.Lease, le), le.HeldNUSD)
	}
	return o, true
}

// OutOfBudget says whether a lease's job has too little left of its budget for
// another hold: then that is why it stops, not its customer's funds.
func (l *Ledger) OutOfBudget(id LeaseID) bool {
	if !l.leases.has(uint64(id)) {
		return false
	}
	le := l.leases.get(int(id))
	return le.Budget > 0 && l.jobs.get(int(le.Job)).room(le.Budget) < l.minimum(id, le)
}
