package ledger

// JobPast sums up a job's forgotten leases.
type JobPast struct {
	Charged  NUSD
	Budget   NUSD    // of Last
	Last     LeaseID // the newest of them
	Leases   uint32
	Budgeted bool // one of them had a budget, so the job is never forgotten
}

// Fields implements Lister.
func (p *JobPast) Fields(f *Fields) {
	Num(f, "past.charged", &p.Charged)
	Num(f, "past.budget", &p.Budget)
	Num(f, "past.last", &p.Last)
	Num(f, "past.leases", &p.Leases)
	f.Bool("past.budgeted", &p.Budgeted)
}

// LeaseForgotten has what the other entries may not say of a lease that was paid in JOULE. Without
// it, such a lease was charged its whole cost, and last converted at the rate of its last transfer.
type LeaseForgotten struct {
	Lease    LeaseID
	Charged  NUSD
	LastRate RateID
}

// Kind implements Fact.
func (*LeaseForgotten) Kind() EntryKind { return EntryLeaseForgotten }

// Fields implements Fact.
func (g *LeaseForgotten) Fields(f *Fields) {
	Num(f, "lease", &g.Lease)
	Num(f, "charged", &g.Charged)
	Num(f, "last_rate", &g.LastRate)
}

func (g *LeaseForgotten) lease() LeaseID { return g.Lease }

// Forgotten reports whether a lease has ended so long ago that only the journal has it.
func (l *Ledger) Forgotten(id LeaseID) bool { return l.leases.had(uint64(id)) }

// LeasesKept returns how many leases the ledger has in memory.
func (l *Ledger) LeasesKept() int { return l.leases.len() }

// LastForgotten returns the highest number of a forgotten lease, or 0.
func (l *Ledger) LastForgotten() LeaseID {
	return LeaseID(l.leases.gaps.number(l.leases.slab.gone.last()))
}

func (l *Ledger) everHad(id LeaseID) bool { return l.leases.has(uint64(id)) || l.Forgotten(id) }

// noLease refuses a command for a lease that the ledger doesn't have.
func (l *Ledger) noLease(id LeaseID) Result {
	if l.Forgotten(id) {
		return refuse(CodeClosed, "lease %d has ended", id)
	}
	return refuse(CodeNotFound, "lease %d not found", id)
}

// forgetLeases goes on with the round, which ends at the first lease that is too young.
func (l *Ledger) forgetLeases() {
	defer l.forgetParts()
	disputed := l.disputedLeases()
	for range forgetMax {
		id := l.leases.from(int(l.forgetting.Next))
		if id > l.leases.last() || !l.outlived(l.leases.get(id).Opened) {
			l.forgetting.Next = 0
			return
		}
		l.forgetting.Next = LeaseID(id + 1)
		if l.isOver(LeaseID(id)) && !disputed[LeaseID(id)] {
			l.forgetLease(LeaseID(id))
		} else {
			l.keepLeaseTexts(id)
		}
	}
}

// disputedLeases returns the leases that an open fine or a waiting correction names.
// They stay in memory, because the fine's remedy and the correction still need the lease's totals.
func (l *Ledger) disputedLeases() map[LeaseID]bool {
	leases := map[LeaseID]bool{} // never ranged over
	for _, item := range l.due {
		if item.kind != dueFine {
			continue
		}
		if f := l.fines.get(int(item.id)); f.State <= FineAppealed {
			leases[f.Case.Lease] = true
		}
	}
	for _, id := range l.WaitingOrders(l.now) {
		if c, ok := Unwrap(l.orders.rows.get(int(id)).Command).(*Correct); ok {
			leases[c.Lease] = true
		}
	}
	return leases
}

// ownOffences are the reasons for which the ledger keeps evidence.
var ownOffences = [...]FineReason{FineEquivocation, FineHostLost}

// isOver reports whether a lease is paid in full, and its end and its offences are old enough.
func (l *Ledger) isOver(id LeaseID) bool {
	if l.lists.open.has(uint64(id)) || l.pending.has(uint64(id)) {
		return false
	}
	last := l.leaseTerms.get(int(id)).closed
	for _, reason := range ownOffences {
		if o, ok := l.Offence(id, reason); ok {
			last = max(last, o.At)
		}
	}
	return l.outlived(last)
}

func (l *Ledger) forgetLease(id LeaseID) {
	le, texts := *l.leases.get(int(id)), l.leaseTerms.get(int(id)).texts
	if le.PayIn == JOULE && !l.transfersSayAll(id, &le) {
		l.note(&LeaseForgotten{Lease: id, Charged: le.Charged, LastRate: le.LastRate})
	}
	if le.Member != 0 {
		l.forgetMember(le.Member)
	}
	if l.hasExtra.has(uint64(id)) {
		l.extras.remove(int(l.extraRows[id]))
		l.hasExtra.remove(uint64(id))
		delete(l.extraRows, id)
	}
	for _, reason := range ownOffences {
		if row, ok := l.offenceIndex[offenceKey{id, reason}]; ok {
			l.offences.remove(row)
			delete(l.offenceIndex, offenceKey{id, reason})
		}
	}
	for _, row := range l.handoversOf[id] {
		l.handovers.remove(row)
	}
	delete(l.handoversOf, id)

	l.leaseIndex.remove(l.hash(l.texts.prefix(texts, leaseGroup)), int(id))
	l.texts.drop(texts)
	l.lists.removeLease(int(id), le.Job)
	l.running.links.remove(int(id))
	l.leaseTerms.remove(int(id))
	l.leases.remove(int(id))
	l.addToPast(id, &le)
}

// transfersSayAll reports whether a lease in JOULE needs no LeaseForgotten. A charge makes no
// transfer if it is below 1 nJ, which takes a rate above one nUSD for each.
func (l *Ledger) transfersSayAll(id LeaseID, le *LeaseRow) bool {
	rate, kept := l.RateByID(le.LastRate)
	transferred := le.LastRate == 0 || !le.ManyRates && le.Paid+le.Fee > 0 || kept && rate.NUSDPerJoule <= 1_000_000_000
	return transferred && le.Charged == l.costOf(id, le)
}

func (l *Ledger) forgetMember(row uint32) {
	for at := l.members.get(int(row)).Last; at != 0; {
		before := l.tenures.get(int(at)).Before
		l.tenures.remove(int(at))
		at = before
	}
	l.members.remove(int(row))
}

// addToPast counts a forgotten lease for its job. The job goes with its last lease, unless a budget
// or a pool needs it.
func (l *Ledger) addToPast(id LeaseID, le *LeaseRow) {
	job := l.jobNames.edit(int(le.Job))
	past := &job.past
	past.Charged += le.Charged
	past.Leases++
	past.Budgeted = past.Budgeted || le.Budget > 0
	if id > past.Last {
		past.Last, past.Budget = id, le.Budget
	}
	// A job with a budget keeps its sum. Otherwise forgetting its leases would give it the whole budget again.
	if past.Budgeted || job.pooled || l.lists.ofJob.get(int(le.Job)).n > 0 {
		l.keepJobName(le.Job)
		return
	}
	row := int(le.Job)
	l.jobIndex.remove(l.hash(jobKey(l.newRecord(), job.customer, l.texts.text(job.texts, 0))), row)
	l.texts.drop(job.texts)
	delete(l.incidents.latest, incidentKey{job.customer, le.Job})
	l.lists.under.remove(uint64(row))
	l.lists.ofJob.remove(row)
	l.jobNames.remove(row)
	l.jobs.remove(row)
}

// keepLeaseTexts moves the texts of a lease that outlasts its neighbours.
func (l *Ledger) keepLeaseTexts(id int) {
	if texts := l.leaseTerms.get(id).texts; l.texts.isPassing(texts) {
		l.leaseTerms.edit(id).texts = l.texts.keep(texts, leaseTexts)
	}
	l.keepJobName(l.leases.get(id).Job)
}

func (l *Ledger) keepJobName(job uint32) {
	if texts := l.jobNames.get(int(job)).texts; l.texts.isPassing(texts) {
		l.jobNames.edit(int(job)).texts = l.texts.keep(texts, 1)
	}
}
