package ledger

import (
	"cmp"
	"fmt"
	"math"
)

// FromState rebuilds a ledger, and refuses a state that no ledger can have:
// what every later step relies on is checked here, the money by Verify.
func FromState(st *State) (*Ledger, error) {
	l := empty()
	l.now, l.entryCount, l.policy, l.dollarPayouts = st.Now, st.EntryCount, st.Policy, st.DollarPayouts
	if err := l.restoreRevision(st); err != nil {
		return nil, err
	}
	if st.Now < 0 {
		return nil, fmt.Errorf("restore ledger: now is %d", st.Now)
	}
	if err := st.Policy.validate(); err != nil {
		return nil, fmt.Errorf("restore policy: %w", err)
	}
	if res, ok := st.EarnedStake.validate(); !ok {
		return nil, fmt.Errorf("restore earned stake: %w", res.Err())
	}
	l.earnedStake = st.EarnedStake
	if err := l.restoreRecoveries(st); err != nil {
		return nil, err
	}
	if err := l.restoreGone(st); err != nil {
		return nil, err
	}
	if err := l.restoreRates(st); err != nil {
		return nil, err
	}
	if err := l.restoreParties(st); err != nil {
		return nil, err
	}
	if err := restoreTable("job", &st.Jobs, l.restoreJob); err != nil {
		return nil, err
	}
	// Jobs are numbered in the order of their first leases, but for those that a pool has made.
	pooled := map[uint32]bool{}
	for _, p := range st.Pools {
		pooled[p.Job] = true
	}
	jobs := uint32(0) // that a lease or a pool was seen of
	skipPooled := func() {
		for pooled[jobs+1] {
			jobs++
		}
	}
	skipPooled()
	if err := restoreTable("lease", &st.Leases, func(id int, le *LeaseState) error {
		if l.Forgets() { // jobs' numbers are used again
			return l.restoreLease(le)
		}
		if le.Row.Job == jobs+1 {
			jobs++
			skipPooled()
		}
		if le.Row.Job == 0 || le.Row.Job > jobs || uint64(le.Key) > st.Keys.Count {
			return fmt.Errorf("job %d after %d, key %d of %d", le.Row.Job, jobs, le.Key, st.Keys.Count)
		}
		return l.restoreLease(le)
	}); err != nil {
		return nil, err
	}
	for _, h := range l.hosts.all() {
		l.releaseHost(h)
	}
	if int(jobs) != l.jobs.len() && !l.Forgets() {
		return nil, fmt.Errorf("restore jobs: %d of %d have leases", jobs, l.jobs.len())
	}
	if err := l.restoreTables(st); err != nil {
		return nil, err
	}
	if err := l.restoreKeys(st); err != nil {
		return nil, err
	}
	if err := l.restoreExtras(st); err != nil {
		return nil, err
	}
	if err := l.restoreOrders(st); err != nil {
		return nil, err
	}
	if err := l.restoreWebSessions(st); err != nil {
		return nil, err
	}
	if err := l.restoreInvitations(st); err != nil {
		return nil, err
	}
	if err := l.restoreInvoices(st); err != nil {
		return nil, err
	}
	if err := cmp.Or(
		l.addresses.restore("payout address", st.PayoutAddresses, l.accounts.len(), l.checkPayoutAddress),
		l.claimed.restore("claim", st.Claims, l.withdrawals.last(), checkClaim),
		l.started.restore("started payout", st.StartedPayouts, l.withdrawals.last(), l.checkStarted),
		l.gpuOffers.restore("GPU offer", st.GPUOffers, l.hosts.len(), l.checkGPUOffer),
		l.receivers.restore("receiver", st.Receivers, len(st.Receivers), checkReceiver),
	); err != nil {
		return nil, err
	}
	if err := l.hostRecords.restore("host record", st.HostRecords, l.hosts.len(), l.checkHostRecord); err != nil {
		return nil, err
	}
	if err := l.locations.restore("location", st.Locations, l.hosts.len(), l.checkLocation); err != nil {
		return nil, err
	}
	if err := l.sales.restore("sale", st.Sales, l.withdrawals.last(), l.checkSale); err != nil {
		return nil, err
	}
	if err := l.claimBooks.restore("claim of supplier", st.ClaimBooks, l.suppliers.len(), checkClaimBook); err != nil {
		return nil, err
	}
	if err := l.leaseParts.restore("parts of lease", st.LeaseParts, l.leases.last(), l.checkLeaseParts); err != nil {
		return nil, err
	}
	if err := l.deadlines.restore("deadline", st.Deadlines, l.leases.last(), l.checkDeadline); err != nil {
		return nil, err
	}
	if err := l.restoreRestrictions(st.Restrictions); err != nil {
		return nil, err
	}
	if err := l.restoreEarningsHolds(st); err != nil {
		return nil, err
	}
	if err := l.restoreForgetting(st); err != nil {
		return nil, err
	}
	l.restorePayouts()
	l.restoreIncidents()
	if l.Forgets() {
		return l, nil
	}
	for id, t := range l.leaseTerms.all() {
		if t.key == 0 || l.keys.rows.get(int(t.key)).id != uint64(id) || !l.keys.rows.get(int(t.key)).granted {
			return nil, fmt.Errorf("restore lease %d: it was not opened under key %d", id, t.key)
		}
		l.leaseTerms.edit(id).input = l.keys.rows.get(int(t.key)).input
	}
	return l, nil
}

// restoreTable restores the rows of a table, of which there must be as many as
// it says.
func restoreTable[T any](what string, t *Table[T], restore func(id int, row *T) error) error {
	n := 0
	for row := range t.Rows {
		n++
		if err := restore(n, row); err != nil {
			return fmt.Errorf("restore %s %d: %w", what, n, err)
		}
	}
	if uint64(n) != t.Count {
		return fmt.Errorf("restore %ss: got %d, want %d", what, n, t.Count)
	}
	return nil
}

// restoreParties restores accounts and whose they are.
func (l *Ledger) restoreParties(st *State) error {
	if err := restoreTable("account", &st.Balances, func(_ int, balance *int64) error {
		if *balance == math.MinInt64 {
			return fmt.Errorf("balance %d", *balance)
		}
		l.accounts.edit(int(l.addAccount(accountNone, 0, 0))).balance = *balance
		return nil
	}); err != nil {
		return err
	}
	l.withdrawing, l.escrow, l.losses = st.Withdrawing, st.Escrow, st.Losses
	if err := restoreTable("customer", &st.Customers, l.restoreCustomer); err != nil {
		return err
	}
	if err := restoreTable("supplier", &st.Suppliers, l.restoreSupplier); err != nil {
		return err
	}
	if st.CustomerTerms != l.hasCustomerTerms() {
		return fmt.Errorf("restore customers: their terms contradict customer_terms = %v", st.CustomerTerms)
	}
	claimed := 0
	for c := range l.claims() {
		if c.id == 0 || int(c.id) > l.accounts.len() || l.accounts.get(int(c.id)).kind != accountNone {
			return fmt.Errorf("restore account %d: not there, or two are said to have it", c.id)
		}
		a := l.accounts.edit(int(c.id))
		a.kind, a.party, a.currency = c.kind, c.party, c.currency
		if a.balance < 0 && !a.mayOverdraw(c.id) {
			return fmt.Errorf("restore account %d: balance %d", c.id, a.balance)
		}
		claimed++
	}
	if n := l.accounts.len(); claimed != n {
		return fmt.Errorf("restore accounts: %d of %d are nobody's", n-claimed, n)
	}
	var err error
	if l.lent, err = l.sumLent(); err != nil {
		return fmt.Errorf("restore %w", err)
	}
	return restoreTable("host", &st.Hosts, l.restoreHost)
}

func within(b []byte, most int) bool { return len(b) > 0 && len(b) <= most }

func (l *Ledger) restoreCustomer(_ int, c *CustomerState) error {
	_, dup := customerNamed(l, c.Name)
	_, other := customerOf(l, c.Namespace)
	if dup || other || !within(c.Name, NameBytesMax) || !within(c.Namespace, NomadNameBytesMax) || c.PayIn != USD && c.PayIn != JOULE {
		return fmt.Errorf("name %.99q, namespace %.300q, pays in %d: out of range or there twice", c.Name, c.Namespace, c.PayIn)
	}
	if c.Status > CustomerClosed {
		return fmt.Errorf("status %d", c.Status)
	}
	addCustomer(l, customer{payIn: c.PayIn, first: c.First, owed: c.Owed, credit: c.Credit, status: c.Status}, c.Name, c.Namespace)
	return nil
}

func (l *Ledger) restoreSupplier(_ int, s *SupplierState) error {
	if _, dup := supplierNamed(l, s.Name); dup || !within(s.Name, NameBytesMax) {
		return fmt.Errorf("name %.99q: out of range or there twice", s.Name)
	}
	if s.Earned < 0 || s.Earned > 0 && l.earnedStake.SharePPM == 0 {
		return fmt.Errorf("earned %d", s.Earned)
	}
	if s.Claim.Amount < 0 || s.Claim.Dollars < 0 || !s.Recent.isValid() || s.Claim.Dollars > math.MaxInt64-l.claimedDollars {
		return fmt.Errorf("claim %+v", s.Claim)
	}
	l.claimedDollars += s.Claim.Dollars
	addSupplier(l, supplier{joule: s.Joule, stake: s.Stake, unbonding: s.Unbonding, earned: s.Earned, claim: s.Claim, usd: s.USD, suspended: s.Suspended,
		recent: s.Recent}, s.Name)
	return nil
}

func (l *Ledger) restoreHost(_ int, h *HostState) error {
	_, dup := hostNamed(l, h.Name)
	_, known := l.hostOf(&h.PublicKey)
	if dup || known || !within(h.Name, NameBytesMax) || h.Supplier == 0 || h.Supplier > l.SupplierCount() || !validPrices(h.Offer.Vector()) {
		return fmt.Errorf("name %.99q of supplier %d with offer %+v: out of range or there twice", h.Name, h.Supplier, h.Offer)
	}
	addHost(l, host{supplier: h.Supplier, class: h.Class, publicKey: h.PublicKey, offer: h.Offer, hasOffer: h.HasOffer, retired: h.Retired}, h.Name)
	return nil
}

func (l *Ledger) restoreJob(_ int, j *JobState) error {
	if _, dup := jobNamed(l, j.Customer, j.Name); dup || !within(j.Name, NomadNameBytesMax) || j.Customer == 0 || j.Customer > l.CustomerCount() {
		return fmt.Errorf("name %.300q of customer %d: out of range or there twice", j.Name, j.Customer)
	}
	return l.restoreJobPast(putJob(l, l.jobs.len()+1, j.Customer, j.Name), j.Past)
}

func (l *Ledger) restoreLease(s *LeaseState) error {
	le := s.Row
	_, dup := leaseKeyed(l, s.Alloc, s.Task, s.Invocation)
	switch {
	case dup:
		return fmt.Errorf("alloc %q, task %q, invocation %q: there twice", s.Alloc, s.Task, s.Invocation)
	case !within(s.Alloc, NomadNameBytesMax), !within(s.Task, NomadNameBytesMax), !within(s.Invocation, NomadNameBytesMax), !within(s.Group, NomadNameBytesMax):
		return fmt.Errorf("alloc %.300q, task %.300q, invocation %.300q, group %.300q: out of range", s.Alloc, s.Task, s.Invocation, s.Group)
	case le.Customer == 0 || le.Customer > l.CustomerCount():
		return fmt.Errorf("customer %d: not there", le.Customer)
	case le.Host == 0 || le.Host > l.HostCount():
		return fmt.Errorf("host %d: not there", le.Host)
	case !l.jobs.has(int(le.Job)) || l.jobNames.get(int(le.Job)).customer != le.Customer:
		return fmt.Errorf("job %d: not one of customer %d", le.Job, le.Customer)
	case len(l.rates) == 0 || le.LastRate > l.RateCount():
		return fmt.Errorf("rate %d: not there", le.LastRate)
	case le.PayIn != USD && le.PayIn != JOULE, le.Deferred && le.PayIn != JOULE:
		return fmt.Errorf("currency %d", le.PayIn)
	case !validPrices(le.Prices.Vector()) || le.Resources.MilliCores > LeaseMilliCoresMax || le.Resources.MemoryMiB > LeaseMemoryMiBMax ||
		le.Resources.GPUs > LeaseGPUsMax || s.SliceMs == 0 || s.SliceMs > SliceMsMax || le.FeePPM > FeePPMMax || le.Budget < 0:
		return fmt.Errorf("terms %+v out of range", *le)
	case le.Opened < 0 || le.Opened > l.now || s.Closed < 0 || s.Closed > l.now:
		return fmt.Errorf("opened %d, closed %d: after %d", le.Opened, s.Closed, l.now)
	case min(s.FirstHold, le.Hold, int64(le.HeldNUSD), int64(le.Charged), int64(le.Unconverted), int64(le.Paid), int64(le.Fee)) < 0,
		le.Recent.paid < 0, le.Recent.charged < 0, le.HeldUnconverted < 0:
		return fmt.Errorf("negative amount in %+v", *le)
	}
	slice, ok := sliceCost(s.SliceMs, le.Resources, &le.Prices)
	if !ok {
		return fmt.Errorf("slice of %+v leaves int64", *le)
	}
	value, ok := hourly(le.Resources, &le.Prices)
	if sup := l.hosts.get(int(le.Host)).supplier; !ok || le.Reason == CloseNone && value > math.MaxInt64-l.suppliers.get(int(sup)).exposure {
		return fmt.Errorf("an hour of %+v leaves int64", *le)
	}
	// The sums over a job's leases are within int64 in every true state; a
	// forged one must not wrap them.
	if sums := l.jobs.get(int(le.Job)); le.Charged > math.MaxInt64-sums.charged || le.HeldNUSD > math.MaxInt64-sums.held {
		return fmt.Errorf("sums of job %d leave int64", le.Job)
	}
	le.Slice = slice
	addLease(l, le, &leaseTerms{closed: s.Closed, firstHold: s.FirstHold, sliceMs: s.SliceMs, key: s.Key, input: s.Input}, s.Alloc, s.Task, s.Invocation, s.Group)
	return nil
}

func (l *Ledger) restoreKeys(st *State) error {
	if st.Turned < 0 || st.Turned > st.Now || (st.Turned == 0 || st.Revised) && st.Refused[0].Count+st.Refused[1].Count > 0 {
		return fmt.Errorf("restore refusals: %d and %d, last forgotten at %d", st.Refused[0].Count, st.Refused[1].Count, st.Turned)
	}
	l.turned = st.Turned
	tables := l.keyTables()
	for i, keys := range [...]*Table[KeyState]{&st.Keys, &st.Refused[0], &st.Refused[1]} {
		if err := restoreTable("key", keys, func(_ int, k *KeyState) error {
			if i > 0 && k.Code == CodeOK {
				return fmt.Errorf("%.99q is no refusal", k.Key)
			}
			return l.restoreKey(tables[i], k)
		}); err != nil {
			return err
		}
	}
	return nil
}

func (l *Ledger) restoreKey(into *keyTable, k *KeyState) error {
	for _, t := range l.keyTables() {
		if _, dup := keyNamed(l, t, k.Key); dup || !within(k.Key, KeyBytesMax) {
			return fmt.Errorf("%.99q is out of range or there twice", k.Key)
		}
	}
	if len(k.Msg) > textMax || k.Granted && (k.Code != CodeOK || len(k.Msg) > 0 || !l.everHad(LeaseID(k.ID))) || !k.Granted && k.Hold != 0 {
		return fmt.Errorf("%.99q: result %d of %d bytes, a grant of lease %d: %v", k.Key, k.Code, len(k.Msg), k.ID, k.Granted)
	}
	if (into == &l.keys || into == &l.unsorted) && k.Code != CodeOK {
		l.refusals++
	}
	addKey(l, into, &keyRow{input: k.Input, id: k.ID, hold: k.Hold, code: k.Code, granted: k.Granted}, k.Key, k.Msg)
	return nil
}
