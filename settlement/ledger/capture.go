package ledger

import "slices"

// Capture is a ledger as it was at one moment. Taking one copies no rows: its
// pages are the ledger's own until the ledger writes to them.
//
// Capture and Release belong to whoever calls Apply, between two commands.
// State, and all that is read through it, may be used by one other goroutine
// while Apply goes on, until Release.
type Capture struct{ frozen Ledger }

// Capture captures the ledger. Release gives it back, soon: while a capture is
// open, the first write to a page copies it.
//
// Tables of rows that change are slabs; the others only grow, so their length
// is all that has to be kept.
func (l *Ledger) Capture() *Capture {
	return &Capture{frozen: Ledger{
		now: l.now, policy: l.policy, entryCount: l.entryCount, revision: l.revision,
		rates:       slices.Clip(l.rates),
		inForce:     l.inForce,
		pause:       l.pause,
		pauseSince:  l.pauseSince,
		override:    l.override,
		convertNext: l.convertNext,
		texts:       l.texts.view(),
		accounts:    l.accounts.capture(),
		withdrawing: l.withdrawing,
		escrow:      l.escrow,
		losses:      l.losses,
		customers:   l.customers.capture(),
		suppliers:   l.suppliers.capture(),
		hosts:       l.hosts.capture(),
		jobNames:    l.jobNames.capture(),
		leases:      l.leases.capture(),
		leaseTerms:  l.leaseTerms.capture(),
		extras:      l.extras.capture(),
		pools:       l.pools.capture(),
		slots:       l.slots.capture(),
		tenures:     l.tenures.capture(),
		members:     l.members.capture(),
		devices:     l.devices.capture(),
		handovers:   l.handovers.capture(),
		withdrawals: l.withdrawals.capture(),
		corrections: l.corrections.capture(),
		unbondings:  l.unbondings.capture(),
		fines:       l.fines.capture(),
		offences:    l.offences.capture(),
		controls:    l.controls,
		people:      people{rows: l.people.rows.capture()},
		orders:      orders{rows: l.orders.rows.capture(), shared: l.orders.shared},
		web:         webSessions{rows: slices.Clone(l.web.rows), lastID: l.web.lastID},
		invitations: invitations{rows: l.invitations.rows.capture()},
		addresses:   slices.Clone(l.addresses),
		claimed:     slices.Clone(l.claimed),
		started:     slices.Clone(l.started),
		gpuOffers:   slices.Clone(l.gpuOffers),
		receivers:   slices.Clone(l.receivers),
		hostRecords: slices.Clone(l.hostRecords),
		locations:   slices.Clone(l.locations),
		earnedStake: l.earnedStake,
		invoices:    invoices{rows: l.invoices.rows.capture()},
		recoveries:  l.recoveries,
		payoutsHeld: l.payoutsHeld,
		marks:       slices.Clip(l.marks),
		keys:        l.keys.capture(),
		unsorted:    l.unsorted.capture(),
		brief:       [2]keyTable{l.brief[0].capture(), l.brief[1].capture()},
		forgetting:  l.forgetting,
		ratePages:   slices.Clip(l.ratePages),
		recalled:    slices.Clone(l.recalled),
		turned:      l.turned,
		refused:     [2]keyTable{l.refused[0].capture(), l.refused[1].capture()},

		restrictions:  slices.Clone(l.restrictions),
		hasCaps:       l.hasCaps,
		earningsHolds: slices.Clone(l.earningsHolds),
		dollarPayouts: l.dollarPayouts,
		sales:         slices.Clone(l.sales),
		claimBooks:    slices.Clone(l.claimBooks),
		leaseParts:    slices.Clone(l.leaseParts),
		deadlines:     slices.Clone(l.deadlines),
	}}
}

// Release ends a capture that this ledger made. Nothing may read it any more.
func (l *Ledger) Release(*Capture) {
	l.accounts.release()
	l.customers.release()
	l.suppliers.release()
	l.hosts.release()
	l.jobNames.release()
	l.leases.release()
	l.leaseTerms.release()
	l.extras.release()
	l.pools.release()
	l.slots.release()
	l.tenures.release()
	l.members.release()
	l.devices.release()
	l.handovers.release()
	l.withdrawals.release()
	l.corrections.release()
	l.unbondings.release()
	l.fines.release()
	l.offences.release()
	l.people.rows.release()
	l.orders.rows.release()
	l.invoices.rows.release()
	l.invitations.rows.release()
}

// State returns the state that was captured.
func (c *Capture) State() *State { return c.frozen.State() }
