package ledger

import "hash/maphash"

// Ledger is the whole state. Make it with New or FromState.
type Ledger struct {
	now    Time
	policy Policy
	rates  []Rate // that aren't forgotten: see rateAt

	forgetting Forgetting
	ratePages  []uint64 // the entries that have the forgotten rates, RatesPerPage in each
	recalled   sparse[RecallLease]
	forked     bool // see Fork
	sharesMaps bool // see ownMaps

	revision      Revision
	earningsHolds earningsHolds

	dollarPayouts  bool // new earnings add to their supplier's claim
	claimedDollars NUSD // of all suppliers
	sales          sparse[Sale]
	claimBooks     sparse[claimBook]
	leaseParts     sparse[leaseParts]

	inForce     RateID // the newest that ever was free to convert; 0: no rate yet
	pause       PauseReason
	pauseSince  Time
	override    override
	convertNext LeaseID // where the Tick goes on converting; 0: nowhere

	texts arena // of all tables below but keys
	seed  maphash.Seed

	accounts    narrow[account]
	withdrawing [2]AccountID // by currency; 0: not opened yet
	escrow      AccountID    // 0: not opened yet
	losses      AccountID    // 0: not opened yet
	lent        int64        // all debts and losses, in nUSD
	credited    []CustomerID // who got USD in this command, for collectDebts

	customers     narrow[customer]
	customerNames index
	namespaces    index
	suppliers     narrow[supplier]
	supplierNames index
	hosts         wide[host]
	hostNames     index
	hostKeys      index

	jobs     narrow[job]
	jobNames narrow[jobName] // beside jobs, whose every row changes all the time
	jobIndex index

	leases     numbered[LeaseRow, [32]LeaseRow]
	leaseTerms numbered[leaseTerms, [256]leaseTerms]
	leaseIndex index
	pending    leaseSet // leases with Unconverted > 0 or Deferred
	deferred   int      // of them, leases with Deferred
	lists      leaseLists
	running    runningLeases
	incidents  incidents
	deadlines  sparse[LeaseDeadline]

	extras    wide[ExtraLease]
	extraRows map[LeaseID]uint32 // rows of extras; never ranged over
	hasExtra  leaseSet           // the keys of extraRows, faster to test for every record
	hasCaps   bool               // some lease has had a cap

	pools     narrow[pool]
	poolIndex index
	slots     narrow[Slot]
	tenures   narrow[Tenure]
	members   wide[Member]

	devices     narrow[device]
	deviceIndex index
	handovers   narrow[DeviceTaken]
	takenFrom   map[LeaseID][]Time // of them, those of open leases; never ranged over
	handoversOf map[LeaseID][]int  // their rows; never ranged over

	withdrawals   numbered[Withdrawal, [32]Withdrawal]
	withdrawalsOf map[AccountID][]WithdrawalID // never ranged over
	payouts       narrow[Payout]               // follows from keys, so no snapshot has it
	corrections   wide[Correction]
	corrected     map[LeaseID]corrected // what corrections sum up to

	depositsMoved map[uint64]int64 // by corrections, of the deposit in an entry

	unbondings   wide[Unbonding]
	unbondingsOf map[SupplierID][]UnbondingID // that have not matured; never ranged over
	fines        wide[Fine]
	finesOf      map[SupplierID][]FineID // that were issued; never ranged over
	casesOf      map[SupplierID][]FineID // all fines and proposals, by id; never ranged over
	reportsOf    map[CustomerID][]FineID // the fines that began with a report, by id; never ranged over
	reported     map[LeaseID]FineID      // the same by lease; never ranged over
	offences     wide[Offence]
	offenceIndex map[offenceKey]int
	evidenceUsed map[uint64]FineID // by entry
	controls     Controls
	people       people
	orders       orders
	web          webSessions
	invoices     invoices
	invitations  invitations
	addresses    sparse[PayoutAddress]
	claimed      sparse[ClaimWithdrawal]
	started      sparse[StartedPayout]
	gpuOffers    sparse[GPUOffer]
	receivers    sparse[Receiver]
	hostRecords  sparse[HostRecord]
	locations    sparse[Location]
	earnedStake  EarnedStake
	restrictions []RestrictPayouts // sorted by customer, then reference

	recoveries  []Recovery // replaced, never changed
	payoutsHeld bool       // the last one isn't confirmed

	due   dueHeap
	marks []Mark

	keys     keyTable    // that are kept for ever
	unsorted keyTable    // from before the first Forget: see sortKeys
	brief    [2]keyTable // that expire: since the last turn of Forget, and before
	turned   Time        // when refusals were last forgotten; 0: never
	refused  [2]keyTable // since then, and before
	refusals int         // among keys, from when turned was 0

	scratch    []byte // of newRecord
	input      Fields // of inputOf
	touched    uint64 // what touch read: it must not be found needless
	entryCount uint64
	entries    []Entry
	usages     []Usage // that entries point to
	records    []RecordResult
	taken      bool // entries and records were handed out: the next Apply starts them anew
}

// The rows of the large tables hold no pointers: a collector that had to look
// into ten million leases would take as long as they do.

type customer struct {
	texts  textRef // name, namespace
	first  AccountID
	owed   AccountID // 0: never in debt
	credit AccountID // 0: never had a credit line
	status CustomerStatus
	payIn  Currency
}

type supplier struct {
	texts     textRef // name
	exposure  NUSD    // an hour's value of its open leases
	earned    NJ      // since the last BuildStakes
	joule     AccountID
	stake     AccountID // 0: not opened yet
	unbonding AccountID // 0: not opened yet
	hosts     uint32

	claim     DollarClaim
	convicted Time      // when its last fine for wrong results became final; 0: never
	usd       AccountID // 0: not opened yet
	suspended bool

	recent periodEarnings
}

type host struct {
	texts      textRef // name
	offer      Prices
	extraOffer ExtraPrices
	publicKey  [32]byte
	supplier   SupplierID
	openLeases uint32
	openMemory uint64 // MiB, of the open leases
	class      Class
	hasOffer   bool
	retired    bool // gets no more leases

	standbyPercent uint8 // of the offer's prices
}

// job sums a customer's leases of one Nomad job, for its budget.
type job struct {
	charged, held NUSD
}

type jobName struct {
	texts    textRef // name
	customer CustomerID
	pooled   bool // it has a pool
	past     JobPast
}

// policyDefault is in force until the first SetPolicy.
var policyDefault = Policy{
	FeePPM: 0, SliceMs: 60_000,
	Guard: RateGuard{MaxAgeMs: 6 * 60_000, DeviationPPM: 15_000, WindowMs: 30 * 60_000},
	Stake: StakePolicy{UnbondMs: 21 * dayMs}, // no stake is asked
	Fines: FineSchedule{AppealMs: 7 * dayMs, RepeatMs: 30 * dayMs, DayCapPPM: 500_000, Rules: []FineRule{
		{Reason: FineEquivocation, SharePPM: 200_000, RepeatPPM: 2_000_000, RemedyMs: hourMs},
		{Reason: FineHostLost, SharePPM: 20_000, Grace: 2, RepeatPPM: 1_500_000, RemedyMs: hourMs},
		{Reason: FineBreach, SharePPM: 100_000, RepeatPPM: 2_000_000, RemedyMs: hourMs},
	}},
}

// New returns an empty ledger.
func New() *Ledger {
	l := empty()
	for i := range systemAccounts {
		l.addAccount(accountSystem, 0, systemAccounts[i].Currency)
	}
	return l
}

func empty() *Ledger {
	return &Ledger{
		policy:    policyDefault,
		people:    newPeople(),
		orders:    newOrders(),
		incidents: newIncidents(),
		seed:      maphash.MakeSeed(),
		corrected: make(map[LeaseID]corrected),

		extraRows:     make(map[LeaseID]uint32),
		depositsMoved: make(map[uint64]int64),
		takenFrom:     make(map[LeaseID][]Time),
		handoversOf:   make(map[LeaseID][]int),
		withdrawalsOf: make(map[AccountID][]WithdrawalID),
		unbondingsOf:  make(map[SupplierID][]UnbondingID),
		finesOf:       make(map[SupplierID][]FineID),
		casesOf:       make(map[SupplierID][]FineID),
		reportsOf:     make(map[CustomerID][]FineID),
		reported:      make(map[LeaseID]FineID),
		offenceIndex:  make(map[offenceKey]int),
		evidenceUsed:  make(map[uint64]FineID),
	}
}

// Apply applies one command at the leader's time and returns its result. It
// never panics on input. Result.Records points into a buffer of the ledger and
// is valid, like the slice that TakeEntries returns, until the first Apply
// after TakeEntries; everything else in the result is the caller's.
func (l *Ledger) Apply(now Time, env *Envelope) Result {
	l.begin(now)
	var res Result
	if c := typeOf(env.Command); c.keyless != nil {
		res = c.keyless(l, env.Key, env.Command)
	} else {
		res = l.applyKeyed(env)
	}
	l.collectDebts()
	return res
}

// begin moves the ledger's time on and starts the entries anew.
func (l *Ledger) begin(now Time) {
	l.now = max(l.now, now)
	if l.taken {
		l.entries, l.usages, l.records, l.taken = l.entries[:0], l.usages[:0], l.records[:0], false
	}
	l.mark()
	if l.entryCount == 0 {
		for i := range systemAccounts {
			opened := systemAccounts[i]
			l.note(&opened)
		}
	}
	l.judgeRate()
}

// TakeEntries returns the entries made since the last call. They are valid
// until the next Apply, what they point to included.
func (l *Ledger) TakeEntries() []Entry {
	if l.taken {
		return nil
	}
	l.taken = true
	return l.entries
}

func (l *Ledger) emit(kind EntryKind) *Entry {
	l.entryCount++
	l.entries = append(l.entries, Entry{Seq: l.entryCount, Time: l.now, Kind: kind})
	return &l.entries[len(l.entries)-1]
}

// note emits an entry with a fact.
func (l *Ledger) note(f Fact) { l.emit(f.Kind()).Fact = f }

// emitUsage emits an entry of usage, which the caller fills in.
func (l *Ledger) emitUsage() *Usage {
	l.usages = append(l.usages, Usage{}) // if it moves, entries point to where it was, which stays
	u := &l.usages[len(l.usages)-1]
	l.emit(EntryUsage).Usage = u
	return u
}
