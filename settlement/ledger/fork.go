package ledger

import (
	"maps"
	"slices"
)

// Fork returns a ledger that takes commands without changing l, for a dry run. It shares l's large
// tables, and copies a page when it writes to it. So l may not change while the fork is in use.
// Like any reader, several forks can be used at once.
func (l *Ledger) Fork() *Ledger {
	f := *l
	f.forked, f.sharesMaps = true, true
	f.scratch, f.input, f.entries, f.usages, f.records, f.credited = nil, Fields{}, nil, nil, nil, nil
	f.forkSlabs()

	f.texts.borrowed = true
	for _, t := range f.keyTables() {
		t.rows.fork()
		t.texts.borrowed = true
		t.index.fork()
	}
	for _, x := range [...]*index{&f.customerNames, &f.namespaces, &f.supplierNames, &f.hostNames, &f.hostKeys, &f.jobIndex,
		&f.leaseIndex, &f.poolIndex, &f.deviceIndex} {
		x.fork()
	}
	for _, s := range [...]*idSet{&f.pending.idSet, &f.hasExtra.idSet, &f.lists.open.idSet, &f.lists.under} {
		s.borrowed = true
	}
	// Without Clip, an append could write into spare room that l and other forks share.
	f.rates, f.marks, f.orders.waiting = slices.Clip(f.rates), slices.Clip(f.marks), slices.Clip(f.orders.waiting)
	f.cloneSmallTables()
	return &f
}

func (l *Ledger) forkSlabs() {
	for _, s := range [...]interface{ fork() }{
		&l.accounts, &l.customers, &l.suppliers, &l.hosts, &l.jobs, &l.jobNames, &l.leases.slab, &l.leaseTerms.slab,
		&l.lists.ofJob, &l.lists.next.slab, &l.lists.prev.slab, &l.running.ends, &l.running.links.slab, &l.extras,
		&l.pools, &l.slots, &l.tenures, &l.members, &l.devices, &l.handovers, &l.withdrawals.slab, &l.payouts,
		&l.corrections, &l.unbondings, &l.fines, &l.offences, &l.people.rows, &l.orders.rows, &l.invoices.rows.slab,
		&l.invitations.rows,
	} {
		s.fork()
	}
}

// cloneSmallTables copies the tables that don't grow with the number of leases. A new table of the ledger belongs here or in
// forkSlabs. Otherwise a dry run would change the real ledger on one server, and the servers would diverge.
func (l *Ledger) cloneSmallTables() {
	l.due, l.restrictions, l.web.rows = slices.Clone(l.due), slices.Clone(l.restrictions), slices.Clone(l.web.rows)
	l.addresses, l.claimed, l.started = slices.Clone(l.addresses), slices.Clone(l.claimed), slices.Clone(l.started)
	l.gpuOffers, l.receivers = slices.Clone(l.gpuOffers), slices.Clone(l.receivers)
	l.locations = slices.Clone(l.locations)
	l.hostRecords, l.recalled = slices.Clone(l.hostRecords), slices.Clone(l.recalled)
	l.earningsHolds = slices.Clone(l.earningsHolds)
	l.leaseParts = slices.Clone(l.leaseParts)
	l.claimBooks = slices.Clone(l.claimBooks)
	l.sales, l.deadlines = slices.Clone(l.sales), slices.Clone(l.deadlines)

	l.corrected, l.depositsMoved, l.evidenceUsed = maps.Clone(l.corrected), maps.Clone(l.depositsMoved), maps.Clone(l.evidenceUsed)
	l.unbondingsOf, l.finesOf, l.withdrawalsOf = cloneLists(l.unbondingsOf), cloneLists(l.finesOf), cloneLists(l.withdrawalsOf)
	l.casesOf, l.reportsOf = cloneLists(l.casesOf), cloneLists(l.reportsOf)
	l.reported = maps.Clone(l.reported)
	l.people.byName, l.people.byToken, l.people.byKey = maps.Clone(l.people.byName), maps.Clone(l.people.byToken), maps.Clone(l.people.byKey)
	l.invoices.byCustomer, l.invoices.cancelledBy = cloneLists(l.invoices.byCustomer), maps.Clone(l.invoices.cancelledBy)
	l.web.bySecret, l.invitations.bySecret = maps.Clone(l.web.bySecret), maps.Clone(l.invitations.bySecret)
}

// ownMaps must precede a write to the maps that grow with leases or orders, which a fork shares
// until then. No command that waits for approval writes to them.
func (l *Ledger) ownMaps() {
	if !l.sharesMaps {
		return
	}
	l.sharesMaps = false
	l.extraRows, l.offenceIndex = maps.Clone(l.extraRows), maps.Clone(l.offenceIndex)
	l.takenFrom, l.handoversOf = cloneLists(l.takenFrom), cloneLists(l.handoversOf)
	l.incidents = incidents{latest: cloneLists(l.incidents.latest), lastTenure: maps.Clone(l.incidents.lastTenure)}
	o := &l.orders
	o.byKey, o.byFine, o.sharedKeyGivers = maps.Clone(o.byKey), maps.Clone(o.byFine), maps.Clone(o.sharedKeyGivers)
}

// cloneLists copies a map with its lists. The order in which it does so leaves no trace.
func cloneLists[K comparable, V any](m map[K][]V) map[K][]V {
	out := maps.Clone(m)
	for key, list := range m {
		out[key] = slices.Clone(list)
	}
	return out
}

// fork turns a copy of a slab into one that copies each page before it writes to it.
func (s *slab[T, P]) fork() {
	*s = slab[T, P]{pages: s.pages, gens: s.gens, n: s.n, gen: s.gen + 1, open: 1, gone: s.gone, borrowed: true}
	s.gone.borrowed = true
}

func (s *slab[T, P]) own() {
	if s.borrowed {
		s.pages, s.gens, s.borrowed = slices.Clone(s.pages), slices.Clone(s.gens), false
	}
}

func (s *idSet) own() {
	if s.borrowed {
		*s = s.clone()
	}
}

// fork turns a copy of an index into one that keeps new rows apart.
func (x *index) fork() { *x = index{base: new(*x), n: x.n} }
