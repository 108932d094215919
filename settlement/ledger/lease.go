package ledger

import (
	"math"

	"github.com/joulecloud/joule/settlement/dimension"
)

// LeaseRow is a lease's terms and running values: what every usage record
// touches, and little else. It is eight cache lines, without a pointer. Exported
// for snapshots; read a lease through Ledger.Lease.
type LeaseRow struct {
	Host      HostID
	Customer  CustomerID
	LastSeq   uint64
	LastHash  Hash
	Opened    Time
	Resources Resources
	FeePPM    uint32
	Job       uint32 // number of the customer's job
	LastRate  RateID // of the last conversion

	Prices   Prices
	Slice    NUSD  // what one slice can cost (rule M5)
	Budget   NUSD  // of the job; 0: none
	Hold     int64 // in PayIn
	HeldNUSD NUSD  // what Hold was set aside for; equals it for a USD payer

	Charged     NUSD
	Unconverted NUSD   // part of Charged that waits for JOULE (rule M6)
	Carry       uint64 // remainder of the last conversion, in nUSD×10⁻⁹ (rule M4)
	Paid, Fee   NJ
	Quality     Quality
	PayIn       Currency
	Reason      CloseReason
	Stop        CloseReason // a stop that the host was asked for
	Bounds      Bound
	Known       Known // of the last record
	ManyRates   bool  // converted at more than one rate
	Deferred    bool  // a charge in JOULE waits for a rate (rule M6)

	StandbyPercent uint8 // of Prices, for time on standby (rule S3); 0 without a pool

	Member   uint32 // row of the member that it is of a pool; 0: of none
	hold     AccountID
	supplier AccountID

	Claimed        Totals // as the host last said, active
	Billed         Totals // Claimed within its bounds (rule U6)
	ClaimedStandby Totals // as the host last said, standby
	Standby        Totals // ClaimedStandby within its bounds

	// These are set from RevisionClaims on.
	Periods         periodSpan // in which it has added to its supplier's claim
	Recent          recentEarnings
	HeldUnconverted NUSD // the part of Unconverted that spent the payment in Recent
	HeldLater       bool // a late chargeback or release 0.6 may have held its earnings, without an origin
}

// leaseTerms are the rest of a lease, which only opening, ending and reading
// touch.
type leaseTerms struct {
	texts     textRef // see leaseAlloc
	closed    Time
	firstHold int64
	sliceMs   uint32
	key       uint32    // row of the key that it was opened under, until the first Forget
	input     InputHash // of its OpenLease
}

// The texts of a lease's record. The first three are its natural key.
const (
	leaseAlloc = iota
	leaseTask
	leaseInvocation
	leaseGroup
	leaseTexts // how many there are
)

// leaseEpoch is the epoch of every lease without a pool: such a lease is its
// own slot, which nobody else ever holds (rule S1), so all its active time is
// its own (rule S2).
const leaseEpoch = 1

// OpenLease opens a lease for one invocation of a Nomad task. Everything but
// the host's own name comes from Nomad through the server, never from the
// host. The natural key is (Alloc, Task, Invocation): the same again returns
// the first result.
type OpenLease struct {
	Host       string
	Namespace  string
	Job        string
	Group      string
	Task       string
	Alloc      string
	Invocation string
	Resources  Resources
	MaxPrices  Prices   // 0 in a dimension: no limit there
	Budget     NUSD     // for the whole job; 0: none
	Slots      uint16   // that the group's pool is to have; 0: no pool, the lease is its own slot
	Devices    []string // UUIDs of the GPUs, or parts of them, that the task gets, as far as they are known
	Extra      ExtraLimits
	Cards      []string // the model of each GPU as Nomad names it, if the host has prices by model
	Cap        NUSD     // the most that an hour of the lease costs, whatever its usage; 0: no limit
	StandbyCap NUSD     // the same for an hour on standby, beside Cap; 0: only Cap
}

func (c *OpenLease) Kind() CommandKind {
	if c.StandbyCap != 0 {
		return KindOpenStandbyCappedLease
	}
	if c.Cap != 0 {
		return KindOpenCappedLease
	}
	if len(c.Cards) > 0 {
		return KindOpenModelLease
	}
	if n := width(c.Extra[:]); n > 0 {
		return CommandKind(dimension.Extra(n - 1).Kinds.Lease)
	}
	if c.Slots > 0 || len(c.Devices) > 0 {
		return KindOpenLeaseMore
	}
	return KindOpenLease
}

func (c *OpenLease) Fields(f *Fields) {
	if c.Cap != 0 || c.StandbyCap != 0 {
		c.cappedFields(f)
		return
	}
	if len(c.Cards) > 0 {
		c.modelFields(f)
		return
	}
	kind := c.Kind() // before the fields that decide it are read
	f.Text("host", &c.Host)
	f.Text("namespace", &c.Namespace)
	f.Text("job", &c.Job)
	f.Text("group", &c.Group)
	f.Text("task", &c.Task)
	f.Text("alloc", &c.Alloc)
	f.Text("invocation", &c.Invocation)
	f.Resources("resources", &c.Resources)
	f.Prices("max_prices", &c.MaxPrices)
	Num(f, "budget", &c.Budget)
	if n := width(c.Extra[:]); n > 0 {
		Num(f, "slots", &c.Slots)
		f.Texts("devices", &c.Devices)
		at := f.offset()
		for i := range n {
			Num(f, "extra.max_price", &c.Extra[i].MaxPrice)
			Num(f, "extra.max_per_ms", &c.Extra[i].MaxPerMs)
		}
		if c.Kind() != kind {
			f.fail("extra", at, "lacks the dimension of its kind")
		}
	}
	if kind == KindOpenLeaseMore {
		at := f.offset()
		Num(f, "slots", &c.Slots)
		if f.Texts("devices", &c.Devices); c.Kind() != kind {
			f.fail("slots", at, "has neither slots nor devices")
		}
	}
}

// CloseLease ends a lease at its last known usage and releases the rest of
// its hold.
type CloseLease struct {
	Lease  LeaseID
	Reason CloseReason
	Host   HostID // the host that asks; 0: the operator
}

func (*CloseLease) Kind() CommandKind { return KindCloseLease }

func (c *CloseLease) Fields(f *Fields) {
	Num(f, "lease", &c.Lease)
	Num(f, "reason", &c.Reason)
	Num(f, "host", &c.Host)
}

// CloseReason says why a lease ended (rule T4: every stop has a typed reason).
// Replicated numbers.
type CloseReason uint8

// The close reasons.
const (
	CloseNone     CloseReason = 0 // still open
	CloseFinished CloseReason = 1 // the task ended by itself or was stopped by Nomad
	CloseFunds    CloseReason = 2
	CloseNotRun   CloseReason = 3 // opened, but the task never started
	CloseOperator CloseReason = 4
	CloseHostLost CloseReason = 5
	CloseUnwanted CloseReason = 6 // Nomad has stopped the task, which may still run; from RevisionUndo on
)

// LeaseOpened records a lease's terms.
type LeaseOpened struct {
	ID                                  LeaseID
	Customer                            CustomerID
	Host                                HostID
	Job, Group, Task, Alloc, Invocation string
	Prices                              Prices
	Resources                           Resources
	FeePPM                              uint32
	SliceMs                             uint32
	PayIn                               Currency
	Budget                              NUSD
}

func (*LeaseOpened) Kind() EntryKind { return EntryLeaseOpened }

func (o *LeaseOpened) Fields(f *Fields) {
	Num(f, "id", &o.ID)
	Num(f, "customer", &o.Customer)
	Num(f, "host", &o.Host)
	f.Text("job", &o.Job)
	f.Text("group", &o.Group)
	f.Text("task", &o.Task)
	f.Text("alloc", &o.Alloc)
	f.Text("invocation", &o.Invocation)
	f.Prices("prices", &o.Prices)
	f.Resources("resources", &o.Resources)
	Num(f, "fee_ppm", &o.FeePPM)
	Num(f, "slice_ms", &o.SliceMs)
	Num(f, "pay_in", &o.PayIn)
	Num(f, "budget", &o.Budget)
}

func (o *LeaseOpened) lease() LeaseID { return o.ID }

// LeaseClosed records a lease's end.
type LeaseClosed struct {
	ID     LeaseID
	Reason CloseReason
}

func (*LeaseClosed) Kind() EntryKind { return EntryLeaseClosed }

func (c *LeaseClosed) Fields(f *Fields) {
	Num(f, "id", &c.ID)
	Num(f, "reason", &c.Reason)
}

func (c *LeaseClosed) lease() LeaseID { return c.ID }

// openLease checks in this order: the fields; whether the lease exists
// already; namespace, host, offer, rate, devices; the job's max_price; the supplier's
// stake; the job's budget; the funds for the first slice.
func (l *Ledger) openLease(c *OpenLease) Result {
	if res, ok := c.validate(); !ok {
		return res
	}
	if id, ok := leaseKeyed(l, c.Alloc, c.Task, c.Invocation); ok {
		terms := l.leaseTerms.get(int(id))
		if terms.input != l.inputOf(c) {
			return refuse(CodeConflict, "lease %d was opened for alloc %q, task %q, invocation %q with other values",
				id, c.Alloc, c.Task, c.Invocation)
		}
		return l.granted(id, terms.firstHold)
	}
	cust, ok := customerOf(l, c.Namespace)
	if !ok {
		return refuse(CodeNotFound, "namespace %q belongs to no customer", c.Namespace)
	}
	hostID, ok := hostNamed(l, c.Host)
	if !ok {
		return refuse(CodeNotFound, "host %q not found", c.Host)
	}
	h := l.hosts.get(int(hostID))
	if h.retired {
		return refuse(CodeClosed, "host %q is retired", c.Host)
	}
	if res := l.checkNotSuspended(h.supplier); res.Code != CodeOK {
		return res
	}
	if !h.hasOffer {
		return refuse(CodeNoOffer, "host %q has no offer", c.Host)
	}
	if len(l.rates) == 0 {
		return refuse(CodeNoRate, "no rate was ever set")
	}
	if res, ok := l.checkDevices(hostID, c.Devices); !ok {
		return res
	}
	offer, dearest := l.offerFor(hostID, c.Cards)
	if res, ok := checkMaxPrices(c.Host, dearest.With(h.extraOffer), c.MaxPrices.With(c.Extra.maxPrices())); !ok {
		return res
	}
	slice, ok := sliceCost(l.policy.SliceMs, c.Resources, &offer)
	if !ok {
		return refuse(CodeOverflow, "the first %s slice of this task costs more than %s",
			span(l.policy.SliceMs), money(math.MaxInt64, USD))
	}
	value, ok := hourly(c.Resources, &offer)
	if !ok {
		return refuse(CodeOverflow, "an hour of this task costs more than %s", money(math.MaxInt64, USD))
	}
	if res, ok := c.checkCap(offer); !ok {
		return res
	}
	if res := l.checkStandbyCap(c, offer, h.standbyPercent); res.Code != CodeOK {
		return res
	}
	if res, ok := l.staked(h.supplier, value); !ok {
		return res
	}
	extra := newExtra(h.extraOffer, c.Extra, LeaseCap{Hourly: c.Cap, StandbyHourly: c.StandbyCap})
	slice = plus(slice, extra.holdFor(l.policy.SliceMs))
	row := LeaseRow{Host: hostID, Customer: cust, Opened: l.now, Prices: offer, Resources: c.Resources,
		FeePPM: l.policy.FeePPM, Slice: slice, Budget: c.Budget, PayIn: l.customers.get(int(cust)).payIn}
	if res, ok := l.checkFirstSlice(&row, extra, c.Job); !ok {
		return res
	}

	job, ok := jobNamed(l, cust, c.Job)
	if !ok {
		job = addJob(l, cust, c.Job)
	}
	row.Job = uint32(job)
	terms := leaseTerms{sliceMs: l.policy.SliceMs, key: uint32(l.keys.rows.len() + 1), input: l.inputOf(c)}
	id := addLease(l, &row, &terms, c.Alloc, c.Task, c.Invocation, c.Group)
	le := l.leases.edit(int(id))
	l.note(&LeaseOpened{ID: id, Customer: cust, Host: hostID,
		Job: c.Job, Group: c.Group, Task: c.Task, Alloc: c.Alloc, Invocation: c.Invocation,
		Prices: le.Prices, Resources: le.Resources, FeePPM: le.FeePPM, SliceMs: terms.sliceMs, PayIn: le.PayIn, Budget: le.Budget})
	if extra != nil {
		l.openExtra(id, extra)
	}
	if len(c.Devices) > 0 {
		l.takeDevices(id, c.Devices)
	}
	if c.Slots > 0 {
		l.join(id, le, c.Group, c.Slots)
	}
	l.refill(id, le, 0, slice)
	l.leaseTerms.edit(int(id)).firstHold = le.Hold
	return l.granted(id, le.Hold)
}

func (c *OpenLease) validate() (Result, bool) {
	var ck check
	ck.name("host", c.Host)
	for _, f := range []struct{ field, value string }{
		{"namespace", c.Namespace}, {"job", c.Job}, {"group", c.Group}, {"task", c.Task},
		{"alloc", c.Alloc}, {"invocation", c.Invocation},
	} {
		ck.text(f.field, f.value, NomadNameBytesMax)
	}
	ck.resources(&c.Resources)
	ck.prices("max_prices", c.MaxPrices.With(c.Extra.maxPrices()))
	if c.Budget < 0 {
		ck.failf("budget must be 0 (none) or above, got %d", c.Budget)
	}
	ck.within("cap", uint64(c.Cap), 0, math.MaxInt64)
	if c.StandbyCap < 0 || c.StandbyCap > 0 && (c.Cap == 0 || c.Slots == 0) {
		ck.failf("standby_cap must be 0, or above for a pool's member with a cap, got %d", c.StandbyCap)
	}
	ck.within("slots", uint64(c.Slots), 0, PoolSlotsMax)
	ck.devices(c.Devices, c.Resources.GPUs)
	if n := len(c.Cards); n > 0 && n != int(c.Resources.GPUs) {
		ck.failf("cards must name each of %d GPUs, got %d", c.Resources.GPUs, n)
	}
	return ck.result()
}

// Lacks says what a customer or job lacks for another lease like one that it has; "": nothing.
func (l *Ledger) Lacks(id LeaseID) string {
	le, ok := l.leaseRow(id)
	if !ok {
		return ""
	}
	res, _ := l.checkFirstSlice(le, l.extraOf(id), l.jobName(le.Job))
	return res.Msg
}

// checkFirstSlice says whether budget and balance allow the smallest first hold of a
// new lease on the terms of le.
func (l *Ledger) checkFirstSlice(le *LeaseRow, extra *ExtraLease, name string) (Result, bool) {
	if res, ok := l.checkMayLease(le.Customer); !ok {
		return res, false
	}
	fresh := LeaseRow{Customer: le.Customer, PayIn: le.PayIn, Budget: le.Budget}
	var sums job
	if i, ok := jobNamed(l, le.Customer, name); ok {
		fresh.Job, sums = uint32(i), *l.jobs.get(i)
	}
	ms := l.minimumMs(l.policy.SliceMs)
	need := le.mostFor(extra, ms)
	switch _, left := l.findSurplus(0, &fresh, need); {
	case left.budget > 0:
		return refuse(CodeInsufficient, "job %q has %s left of its budget of %s, the first %s slice of this task needs %s",
			name, money(int64(sums.room(le.Budget)), USD), money(int64(le.Budget), USD), span(ms), money(int64(need), USD)), false
	case left.funds > 0:
		have := l.balance(l.customers.get(int(le.Customer)).account(le.PayIn))
		return refuse(CodeInsufficient, "customer %q has %s, the first %s slice of this task needs %s",
			l.customerName(le.Customer), money(have, le.PayIn), span(ms), money(l.inPayIn(&fresh, need), le.PayIn)), false
	}
	return Result{}, true
}

// addLease stores the row under the next id and links it to the accounts and
// the job that it concerns. It moves no money and makes no entry.
func addLease[T string | []byte](l *Ledger, row *LeaseRow, terms *leaseTerms, alloc, task, invocation, group T) LeaseID {
	record := appendText(appendText(appendText(l.newRecord(), alloc), task), invocation)
	key := len(record)
	record = appendText(record, group)
	i, le := l.leases.add()
	*le = *row
	_, t := l.leaseTerms.add()
	*t = *terms
	t.texts = l.texts.addPassing(record)
	l.leaseIndex.add(l.hash(record[:key]), i)
	l.lists.addLease(le.Job, le.Reason == CloseNone)
	l.running.addLease(le.Customer, le.Reason == CloseNone)

	id := LeaseID(i)
	cust := l.customers.get(int(le.Customer))
	h := l.hosts.get(int(le.Host))
	le.hold = cust.hold(le.PayIn)
	le.supplier = l.suppliers.get(int(h.supplier)).joule
	sums := l.jobs.edit(int(le.Job))
	sums.charged += le.Charged
	sums.held += le.HeldNUSD
	if le.Reason == CloseNone {
		l.hosts.edit(int(le.Host)).openLeases++
		l.hosts.edit(int(le.Host)).openMemory += uint64(le.Resources.MemoryMiB)
		value, _ := hourly(le.Resources, &le.Prices)
		l.suppliers.edit(int(h.supplier)).exposure += value
	}
	if le.Unconverted > 0 || le.Deferred {
		l.pending.add(uint64(id))
	}
	if le.Deferred {
		l.deferred++
	}
	return id
}

func (l *Ledger) granted(id LeaseID, hold int64) Result {
	if l.Forgotten(id) { // the key of a top-up outlives its lease
		return Result{ID: uint64(id), Lease: &LeaseGrant{Lease: id, Hold: hold}}
	}
	le, epoch := l.leases.get(int(id)), uint32(leaseEpoch)
	if le.Member != 0 {
		epoch = l.members.get(int(le.Member)).FirstEpoch
	}
	return Result{ID: uint64(id), Lease: &LeaseGrant{Lease: id, Prices: le.Prices, Epoch: epoch, Hold: hold}}
}

// balance is the customer's account that the hold comes from: its accounts
// stand in a row (see CustomerState).
func (le *LeaseRow) balance() AccountID { return le.hold - 2 }

// lease finds a lease of a command, to be changed by it. Who only reads takes leaseRow:
// several may do so at once.
func (l *Ledger) lease(id LeaseID) (*LeaseRow, bool) {
	if !l.leases.has(uint64(id)) {
		return nil, false
	}
	return l.leases.edit(int(id)), true
}

// leaseRow finds a lease, for reading.
func (l *Ledger) leaseRow(id LeaseID) (*LeaseRow, bool) {
	if !l.leases.has(uint64(id)) {
		return nil, false
	}
	return l.leases.get(int(id)), true
}

// closeLease charges what the known usage still owes, as far as there are
// funds, and releases the rest. Closing a closed lease again for the same
// reason changes nothing.
func (l *Ledger) closeLease(c *CloseLease) Result {
	last := CloseHostLost
	if l.follows(RevisionUndo) {
		last = CloseUnwanted
	}
	if c.Reason < CloseFinished || c.Reason > last {
		return refuse(CodeInvalid, "reason must be %d to %d, got %d", CloseFinished, last, c.Reason)
	}
	le, ok := l.lease(c.Lease)
	if !ok {
		return l.noLease(c.Lease)
	}
	if c.Host != 0 && c.Host != le.Host {
		return refuse(CodeForbidden, "lease %d is not of host %d", c.Lease, c.Host)
	}
	switch le.Reason {
	case CloseNone:
	case c.Reason:
		return Result{}
	default:
		return refuse(CodeClosed, "lease %d has ended", c.Lease)
	}
	l.coverOwed(c.Lease, le)
	l.charge(c.Lease, le)
	l.end(c.Lease, le, c.Reason)
	return Result{}
}

// end closes the lease, and releases the rest of the hold unless a charge
// waits for a rate.
func (l *Ledger) end(id LeaseID, le *LeaseRow, reason CloseReason) {
	if !le.Deferred {
		l.release(id, le)
	}
	if le.Member != 0 {
		l.leave(le)
	}
	l.ownMaps()
	delete(l.takenFrom, id)
	l.deadlines.remove(uint32(id))
	le.Reason = reason
	l.leaseTerms.edit(int(id)).closed = l.now
	l.lists.closeLease(id, le.Job)
	l.running.closeLease(le.Customer, id)
	l.indexClose(id, le)
	h := l.hosts.edit(int(le.Host))
	h.openLeases--
	h.openMemory -= uint64(le.Resources.MemoryMiB)
	value, _ := hourly(le.Resources, &le.Prices)
	l.suppliers.edit(int(h.supplier)).exposure -= value
	if h.retired {
		l.releaseHost(h)
	}
	l.note(&LeaseClosed{ID: id, Reason: reason})
	if reason == CloseHostLost {
		l.offend(id, FineHostLost, Hash{})
	}
}

// release gives the rest of the hold back.
func (l *Ledger) release(id LeaseID, le *LeaseRow) {
	if le.Hold > 0 {
		l.transfer(&Transfer{Debit: le.hold, Credit: le.balance(), Amount: le.Hold, Reason: ReasonRelease, Lease: id})
		le.Hold = 0
	}
	l.jobs.edit(int(le.Job)).held -= le.HeldNUSD
	le.HeldNUSD = 0
}

// room is what the job may still set aside. Without a budget the bound is
// int64 itself, so that no sum of a job's charges can overflow (rule M1).
func (j *job) room(budget NUSD) NUSD {
	if budget == 0 {
		budget = math.MaxInt64
	}
	return max(0, budget-j.charged-j.held)
}

// costOf is a lease's exact cost so far, rounded down (rules M3, S3).
func (l *Ledger) costOf(id LeaseID, le *LeaseRow) NUSD {
	if l.hasExtra.has(uint64(id)) {
		return l.extraOf(id).cost(le)
	}
	if le.StandbyPercent == 0 {
		return cost(&le.Billed, &le.Prices)
	}
	standby := le.Prices.standby(le.StandbyPercent)
	return costOfBoth(&le.Billed, &le.Prices, &le.Standby, &standby)
}

// owed is the cost that has not been charged yet.
func (l *Ledger) owed(id LeaseID, le *LeaseRow) NUSD { return l.costOf(id, le) - le.Charged }

// inPayIn is what covers a charge of an amount of USD in the customer's
// currency, at the rate in force.
func (l *Ledger) inPayIn(le *LeaseRow, amount NUSD) int64 {
	if le.PayIn == JOULE {
		return jouleFor(amount, le.Carry, l.rate().NUSDPerJoule)
	}
	return int64(amount)
}

// rate is the rate in force; a lease is only opened when there is one.
func (l *Ledger) rate() *Rate { return l.rateAt(l.inForce) }
