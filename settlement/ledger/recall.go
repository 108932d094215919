package ledger

import "math"

// RecallLease brings back what a correction needs to know of a forgotten lease. The server that
// proposes it has read the journal, and the audit checks it. It moves no money: the Correct that
// follows is the same command as for any lease, with the same signatures and approvals.
type RecallLease struct {
	Lease     LeaseID
	Customer  CustomerID
	Host      HostID
	Charged   NUSD // 0 for a customer who pays in JOULE
	Paid, Fee NJ
}

// Kind implements Command.
func (*RecallLease) Kind() CommandKind { return KindRecallLease }

// Fields implements Command.
func (c *RecallLease) Fields(f *Fields) {
	Num(f, "lease", &c.Lease)
	Num(f, "customer", &c.Customer)
	Num(f, "host", &c.Host)
	Num(f, "charged", &c.Charged)
	Num(f, "paid", &c.Paid)
	Num(f, "fee", &c.Fee)
}

func (c RecallLease) rowID() uint32 { return uint32(c.Lease) }

// LeaseRecalled is the entry of a RecallLease.
type LeaseRecalled RecallLease

// Kind implements Fact.
func (*LeaseRecalled) Kind() EntryKind { return EntryLeaseRecalled }

// Fields implements Fact.
func (r *LeaseRecalled) Fields(f *Fields) { (*RecallLease)(r).Fields(f) }

func (l *Ledger) checkRecall(ck *check, c RecallLease) {
	if !l.Forgotten(c.Lease) {
		ck.failf("lease must be a forgotten one, got %d", c.Lease)
	}
	ck.within("customer", uint64(c.Customer), 1, uint64(l.CustomerCount()))
	ck.within("host", uint64(c.Host), 1, uint64(l.HostCount()))
	ck.within("charged", uint64(c.Charged), 0, math.MaxInt64)
	ck.within("paid", uint64(c.Paid), 0, math.MaxInt64)
	ck.within("fee", uint64(c.Fee), 0, math.MaxInt64-uint64(max(c.Paid, 0)))
}

func (l *Ledger) recallLease(c *RecallLease) Result {
	var ck check
	l.checkRecall(&ck, *c)
	if res, ok := ck.result(); !ok {
		return res
	}
	if !l.Recalled(c) {
		l.recalled.put(*c)
		l.note(new(LeaseRecalled(*c)))
	}
	return Result{}
}

// Recalled reports whether the ledger has what the command would bring back.
func (l *Ledger) Recalled(c *RecallLease) bool {
	have, ok := l.recalled.get(c.rowID())
	return ok && have == *c
}

// correctable returns the parties and totals of a lease that is kept or recalled.
func (l *Ledger) correctable(id LeaseID) (*LeaseRow, bool) {
	if !l.Forgotten(id) {
		return l.leaseRow(id)
	}
	r, ok := l.recalled.get(uint32(id))
	if !ok {
		return nil, false
	}
	customer, supplier := l.customers.get(int(r.Customer)), l.suppliers.get(int(l.hosts.get(int(r.Host)).supplier))
	return &LeaseRow{Customer: r.Customer, Host: r.Host, PayIn: customer.payIn, Charged: r.Charged, Paid: r.Paid, Fee: r.Fee, hold: customer.hold(customer.payIn), supplier: supplier.joule}, true
}
