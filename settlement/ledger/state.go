package ledger

import (
	"iter"
	"slices"
)

// State is everything that a Ledger knows, as a snapshot carries it, without
// what follows from the rest (indexes, sums, names of accounts). Its order is
// the order of ids, so equal ledgers have equal states.
//
// The tables are read once, in this order, after all else: a snapshot streams
// them.
type State struct {
	Now        Time
	EntryCount uint64
	Policy     Policy
	Rates      []Rate
	Revised    bool // see RevisionDebts

	InForce       RateID
	Paused        PauseReason
	PausedSince   Time
	OverrideRate  RateID // 0: none
	OverrideUntil Time
	ConvertNext   LeaseID      // where a Tick goes on converting; 0: nowhere
	Withdrawing   [2]AccountID // of USD and JOULE that are being withdrawn; 0: not opened yet
	Escrow        AccountID    // 0: not opened yet
	Losses        AccountID    // 0: not opened yet
	Withdrawals   []Withdrawal
	Corrections   []Correction
	Unbondings    []Unbonding
	Fines         []Fine
	Offences      []Offence // without Fine
	Marks         []Mark

	Pools    []Pool
	Slots    []Slot
	Tenures  []Tenure
	Members  []Member
	Standbys []StandbyOffered // of the hosts that have a price for it

	Devices      []Device // in the order in which they were first used
	DevicesTaken []DeviceTaken

	Balances  Table[int64] // by account
	Customers Table[CustomerState]
	Suppliers Table[SupplierState]
	Hosts     Table[HostState]
	Jobs      Table[JobState] // in the order of their numbers
	Leases    Table[LeaseState]
	Keys      Table[KeyState]

	Turned  Time               // when refusals were last forgotten; 0: never
	Refused [2]Table[KeyState] // refused since then, and before; without those among Keys

	ExtraOffers []ExtraOffered
	ExtraLeases Table[ExtraLease]
	Caps        bool // some lease has had a cap

	Controls Controls
	People   Table[Person]
	Orders   Table[OrderRecord]

	WebSessions    []WebSession
	LastWebSession uint64 // the highest id that a session or link ever had

	Invitations     []Invitation
	PayoutAddresses []PayoutAddress
	Claims          []ClaimWithdrawal
	StartedPayouts  []StartedPayout
	GPUOffers       []GPUOffer
	Receivers       []Receiver
	Invoices        Table[Invoice]
	CustomerTerms   bool // some customer isn't active, or has had a credit line

	RevisedTwice    bool    // see RevisionScopedKeys
	SharedKeyOrders OrderID // how many orders were given before it
	Restrictions    []RestrictPayouts
	Reductions      bool // some credit note names the invoice that it reduces
	Recoveries      []Recovery
	PayoutsHeld     bool

	HostRecords []HostRecord
	EarnedStake EarnedStake

	Amended       bool // see RevisionFineOrder
	HoldsEarnings bool // see RevisionHolds
	EarningsHolds []EarningsHold

	Locations []Location

	LaterRevision Revision // above RevisionHolds; 0: none
	DollarPayouts bool
	Sales         []Sale
	Deadlines     []LeaseDeadline
	ClaimBooks    []claimBook
	LeaseParts    []leaseParts

	// All below is empty before the first Forget.
	Forgetting   Forgetting
	Gone         Gone
	RatePages    []uint64 // see EntryOfRate
	Recalled     []RecallLease
	UnsortedKeys Table[KeyState]
	BriefKeys    [2]Table[KeyState]
}

// Fields lists all that is not in a table.
func (st *State) Fields(f *Fields) {
	Num(f, "now", &st.Now)
	Num(f, "entry_count", &st.EntryCount)
	st.Policy.Fields(f)
	Num(f, "in_force", &st.InForce)
	Num(f, "paused", &st.Paused)
	Num(f, "paused_since", &st.PausedSince)
	Num(f, "override_rate", &st.OverrideRate)
	Num(f, "override_until", &st.OverrideUntil)
	Num(f, "convert_next", &st.ConvertNext)
	Num(f, "withdrawing_usd", &st.Withdrawing[0])
	Num(f, "withdrawing_joule", &st.Withdrawing[1])
	Num(f, "escrow", &st.Escrow)
}

// Table is a table of a State. A row is good until the next one, and so is what
// it points to.
type Table[T any] struct {
	Count uint64
	Rows  iter.Seq[*T]
}

// CustomerState is a customer. Its accounts are four in a row, from First on:
// its USD and JOULE, and what is held of each.
type CustomerState struct {
	Name, Namespace []byte
	PayIn           Currency
	First           AccountID
	Owed            AccountID // of its debt; 0: not opened yet
	Credit          AccountID // of its credit line; 0: not opened yet
	Status          CustomerStatus
}

func (c *CustomerState) Fields(f *Fields) {
	f.Bytes("name", &c.Name)
	f.Bytes("namespace", &c.Namespace)
	Num(f, "pay_in", &c.PayIn)
	Num(f, "first", &c.First)
}

// SupplierState is a supplier with its accounts; 0: not opened yet.
type SupplierState struct {
	Name                    []byte
	Joule, Stake, Unbonding AccountID
	Earned                  NJ // since the last BuildStakes

	Claim     DollarClaim
	USD       AccountID
	Suspended bool

	Recent periodEarnings
}

func (s *SupplierState) Fields(f *Fields) {
	f.Bytes("name", &s.Name)
	Num(f, "joule", &s.Joule)
	Num(f, "stake", &s.Stake)
	Num(f, "unbonding", &s.Unbonding)
}

// HostState is a host.
type HostState struct {
	Name      []byte
	Supplier  SupplierID
	Class     Class
	PublicKey [32]byte
	Offer     Prices
	HasOffer  bool
	Retired   bool
}

// The flags of a host.
const (
	hostHasOffer uint8 = 1 << 0
	hostRetired  uint8 = 1 << 1
)

func (h *HostState) Fields(f *Fields) {
	f.Bytes("name", &h.Name)
	Num(f, "supplier", &h.Supplier)
	Num(f, "class", &h.Class)
	f.Raw("public_key", h.PublicKey[:])
	f.Prices("offer", &h.Offer)
	var flags uint8
	if h.HasOffer {
		flags |= hostHasOffer
	}
	if h.Retired {
		flags |= hostRetired
	}
	at := f.offset()
	if Num(f, "flags", &flags); f.In != nil {
		if flags&^(hostHasOffer|hostRetired) != 0 {
			f.fail("flags", at, "has a flag that is not known: %#x", flags)
		}
		h.HasOffer, h.Retired = flags&hostHasOffer != 0, flags&hostRetired != 0
	}
}

// JobState is a customer's job.
type JobState struct {
	Customer CustomerID
	Name     []byte
	Past     JobPast
}

func (j *JobState) Fields(f *Fields) {
	Num(f, "customer", &j.Customer)
	f.Bytes("name", &j.Name)
}

// LeaseState is a lease: its row and what stands beside that. Row.Slice is not
// part of it.
type LeaseState struct {
	Row                            *LeaseRow
	Group, Task, Alloc, Invocation []byte
	Closed                         Time
	FirstHold                      int64
	SliceMs                        uint32
	Key                            uint32    // number of the key that it was opened under; 0 since the first Forget
	Input                          InputHash // of its OpenLease, since the first Forget
}

// Fields lists the row's too.
func (s *LeaseState) Fields(f *Fields) {
	r := s.Row
	f.Bytes("group", &s.Group)
	f.Bytes("task", &s.Task)
	f.Bytes("alloc", &s.Alloc)
	f.Bytes("invocation", &s.Invocation)
	Num(f, "key", &s.Key)
	Num(f, "job", &r.Job)
	Num(f, "host", &r.Host)
	Num(f, "customer", &r.Customer)
	Num(f, "last_seq", &r.LastSeq)
	f.Raw("last_hash", r.LastHash[:])
	Num(f, "opened", &r.Opened)
	Num(f, "closed", &s.Closed)
	f.Prices("prices", &r.Prices)
	f.Resources("resources", &r.Resources)
	Num(f, "fee_ppm", &r.FeePPM)
	Num(f, "slice_ms", &s.SliceMs)
	Num(f, "budget", &r.Budget)
	Num(f, "first_hold", &s.FirstHold)
	Num(f, "hold", &r.Hold)
	Num(f, "held_nusd", &r.HeldNUSD)
	Num(f, "charged", &r.Charged)
	Num(f, "unconverted", &r.Unconverted)
	Num(f, "carry", &r.Carry)
	Num(f, "paid", &r.Paid)
	Num(f, "fee", &r.Fee)
	f.Totals("claimed", &r.Claimed)
	f.Totals("claimed_standby", &r.ClaimedStandby)
	f.Totals("billed", &r.Billed)
	f.Totals("standby", &r.Standby)
	Num(f, "last_rate", &r.LastRate)
	Num(f, "quality", &r.Quality)
	Num(f, "pay_in", &r.PayIn)
	Num(f, "reason", &r.Reason)
	Num(f, "stop", &r.Stop)
	Num(f, "bounds", &r.Bounds)
	Num(f, "known", &r.Known)
	f.Bool("many_rates", &r.ManyRates)
	f.Bool("deferred", &r.Deferred)
}

// KeyState is an idempotency key with what it was used for and what came of
// that (rule M7).
type KeyState struct {
	Key     []byte
	Input   InputHash
	Code    Code
	Msg     []byte
	ID      uint64
	Granted bool  // the result was a grant of lease ID
	Hold    int64 // of the grant
}

func (k *KeyState) Fields(f *Fields) {
	f.Bytes("key", &k.Key)
	f.Raw("input", k.Input[:])
	Num(f, "code", &k.Code)
	f.Bytes("msg", &k.Msg)
	Num(f, "id", &k.ID)
	f.Bool("granted", &k.Granted)
	Num(f, "hold", &k.Hold)
}

// State returns the ledger's state. Its tables read the ledger while they are
// iterated, so it may not change until then.
func (l *Ledger) State() *State {
	st := &State{Now: l.now, EntryCount: l.entryCount, Policy: l.policy, Rates: append([]Rate(nil), l.rates...)}
	l.stateOfTables(st)
	l.stateOfForgetting(st)
	l.stateOfExtras(st)
	l.stateOfOrders(st)
	l.stateOfWebSessions(st)
	l.stateOfInvitations(st)
	st.PayoutAddresses = append(st.PayoutAddresses, l.addresses...)
	st.Claims = append(st.Claims, l.claimed...)
	st.StartedPayouts = append(st.StartedPayouts, l.started...)
	st.GPUOffers = append(st.GPUOffers, l.gpuOffers...)
	st.Receivers = append(st.Receivers, l.receivers...)
	st.HostRecords = append(st.HostRecords, l.hostRecords...)
	st.Locations = append(st.Locations, l.locations...)
	st.EarnedStake = l.earnedStake
	l.stateOfRevision(st)
	st.DollarPayouts = l.dollarPayouts
	st.Sales = append(st.Sales, l.sales...)
	st.ClaimBooks = append(st.ClaimBooks, l.claimBooks...)
	st.LeaseParts = append(st.LeaseParts, l.leaseParts...)
	st.Deadlines = append(st.Deadlines, l.deadlines...)
	st.EarningsHolds = append(st.EarningsHolds, l.earningsHolds...)
	st.Restrictions = append(st.Restrictions, l.restrictions...)
	st.Reductions = l.hasReductions()
	st.Recoveries, st.PayoutsHeld = slices.Clone(l.recoveries), l.payoutsHeld
	st.CustomerTerms = l.hasCustomerTerms()
	st.Invoices = tableOf(&l.invoices.rows.slab, func(_ int, row, out *Invoice) { *out = *row })
	st.Balances = tableOf(&l.accounts, func(_ int, a *account, balance *int64) { *balance = a.balance })
	st.Customers = tableOf(&l.customers, func(_ int, c *customer, out *CustomerState) {
		*out = CustomerState{Name: l.texts.text(c.texts, 0), Namespace: l.texts.text(c.texts, 1), PayIn: c.payIn, First: c.first, Owed: c.owed, Credit: c.credit, Status: c.status}
	})
	st.Suppliers = tableOf(&l.suppliers, func(_ int, s *supplier, out *SupplierState) {
		*out = SupplierState{Name: l.texts.text(s.texts, 0), Joule: s.joule, Stake: s.stake, Unbonding: s.unbonding, Earned: s.earned,
			Claim: s.claim, USD: s.usd, Suspended: s.suspended, Recent: s.recent}
	})
	st.Hosts = tableOf(&l.hosts, func(_ int, h *host, out *HostState) {
		*out = HostState{Name: l.texts.text(h.texts, 0), Supplier: h.supplier, Class: h.class, PublicKey: h.publicKey, Offer: h.offer, HasOffer: h.hasOffer, Retired: h.retired}
	})
	st.Jobs = tableOf(&l.jobNames, func(_ int, n *jobName, out *JobState) {
		*out = JobState{Customer: n.customer, Name: l.texts.text(n.texts, 0), Past: n.past}
	})
	st.Leases = tableOf(&l.leases.slab, func(position int, le *LeaseRow, out *LeaseState) {
		t := l.leaseTerms.slab.get(position)
		text := func(i int) []byte { return l.texts.text(t.texts, i) }
		*out = LeaseState{Row: le, Group: text(leaseGroup), Task: text(leaseTask), Alloc: text(leaseAlloc), Invocation: text(leaseInvocation),
			Closed: t.closed, FirstHold: t.firstHold, SliceMs: t.sliceMs, Key: t.key}
		if l.Forgets() {
			out.Key, out.Input = 0, t.input
		}
	})
	st.Keys, st.Turned, st.Refused = l.keys.state(), l.turned, [2]Table[KeyState]{l.refused[0].state(), l.refused[1].state()}
	return st
}

func (t *keyTable) state() Table[KeyState] {
	return tableAfter(&t.rows, t.moved, func(_ int, k *keyRow, out *KeyState) {
		*out = KeyState{Key: t.texts.text(k.texts, 0), Input: k.input, Code: k.code, Msg: t.texts.text(k.texts, 1), ID: k.id, Granted: k.granted, Hold: k.hold}
	})
}

// tableOf is a slab as a table of what fill makes of its rows.
func tableOf[R, T any, P page[R]](s *slab[R, P], fill func(id int, row *R, out *T)) Table[T] {
	return tableAfter(s, 0, fill)
}

// tableAfter is tableOf without the first rows, of which none may be removed.
func tableAfter[R, T any, P page[R]](s *slab[R, P], skipped int, fill func(id int, row *R, out *T)) Table[T] {
	return Table[T]{Count: uint64(s.count() - skipped), Rows: func(yield func(*T) bool) {
		var out T
		for id := s.next(skipped); id <= s.len(); id = s.next(id) {
			fill(id, s.get(id), &out)
			if !yield(&out) {
				return
			}
		}
	}}
}
