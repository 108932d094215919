package ledger

// Pace is what an open lease costs an hour. It is an estimate for people, and moves no money.
type Pace struct {
	Lease    LeaseID
	Job      uint32 // the same for all leases of one job
	Host     HostID
	Supplier SupplierID
	Standby  bool
	Cost     NUSD // by its usage so far
	Price    NUSD // at most, without the extra dimensions
}

// paceAfterMs is how much usage it takes to tell a pace. Before that, only what is reserved counts.
const paceAfterMs = 1000

// NextPace returns a customer's next open lease; false: there is none. after is 0, or a lease
// that an earlier call has returned; that one may have closed since.
func (l *Ledger) NextPace(customer CustomerID, after LeaseID) (Pace, bool) {
	id := l.running.first(customer)
	if l.Forgotten(after) {
		return Pace{}, false
	}
	if after != 0 {
		id = l.running.next(after)
	}
	for ; id != 0; id = l.running.next(id) {
		if le := l.leases.get(int(id)); le.Reason == CloseNone {
			return l.paceOf(id, le), true
		}
	}
	return Pace{}, false
}

func (l *Ledger) paceOf(id LeaseID, le *LeaseRow) Pace {
	p := Pace{Lease: id, Job: le.Job, Host: le.Host, Supplier: l.hosts.get(int(le.Host)).supplier, Standby: l.placeOf(le).epoch == 0}
	standby := le.Prices.standby(le.StandbyPercent)
	prices, used := &le.Prices, &le.Billed
	if p.Standby {
		prices, used = &standby, &le.Standby
	}
	p.Price, _ = hourly(le.Resources, prices)
	if used.WallMs < paceAfterMs {
		p.Cost, _ = hourly(Resources{MemoryMiB: le.Resources.MemoryMiB, GPUs: le.Resources.GPUs}, prices)
		return p
	}
	p.Cost = perHour(cost(used, prices), used.WallMs)
	if l.hasExtra.has(uint64(id)) {
		extras := l.costOf(id, le) - costOfBoth(&le.Billed, &le.Prices, &le.Standby, &standby)
		p.Cost = plus(p.Cost, perHour(max(extras, 0), le.Billed.WallMs+le.Standby.WallMs))
	}
	return p
}

func perHour(cost NUSD, ms uint64) NUSD { return NUSD(u128{}.addMul(uint64(cost), hourMs).divSat(ms)) }

// JobName returns the name of a Pace's job.
func (l *Ledger) JobName(p *Pace) string { return l.jobName(p.Job) }

// PriceRange returns the most that a lease costs an hour with a slot, and what it costs frozen.
func (le *Lease) PriceRange() (active, frozen NUSD) {
	standby := le.Prices.standby(le.StandbyPercent)
	active, _ = hourly(le.Resources, &le.Prices)
	frozen, _ = hourly(Resources{MemoryMiB: le.Resources.MemoryMiB, GPUs: le.Resources.GPUs}, &standby)
	return active, frozen
}
