package ledger

import "math"

// TopUpLease raises a lease's hold to cover Slices slices from its customer's
// balance, within the budget.
type TopUpLease struct {
	Lease  LeaseID
	Slices uint32
}

func (*TopUpLease) Kind() CommandKind { return KindTopUpLease }

func (c *TopUpLease) Fields(f *Fields) {
	Num(f, "lease", &c.Lease)
	Num(f, "slices", &c.Slices)
}

// topUpLease raises the hold to cover Slices slices beyond what is already
// used, all of it or nothing.
func (l *Ledger) topUpLease(c *TopUpLease) Result {
	if c.Slices == 0 {
		return refuse(CodeInvalid, "slices must be above 0, got 0")
	}
	le, ok := l.lease(c.Lease)
	if !ok {
		return l.noLease(c.Lease)
	}
	if le.Reason != CloseNone {
		return refuse(CodeClosed, "lease %d has ended", c.Lease)
	}
	want, _, ok := u128{lo: uint64(l.owed(c.Lease, le))}.addMul(uint64(le.Slice), uint64(c.Slices)).div(1)
	if !ok {
		return refuse(CodeOverflow, "%d slices of lease %d cost more than %s", c.Slices, c.Lease, money(math.MaxInt64, USD))
	}
	target := NUSD(want)
	if more := target - le.HeldNUSD; more > 0 {
		if room := l.jobs.get(int(le.Job)).room(le.Budget); room < more {
			return refuse(CodeInsufficient, "job %q has %s left of its budget of %s, %d slices of lease %d need %s more",
				l.jobName(le.Job), money(int64(room), USD), money(int64(le.Budget), USD),
				c.Slices, c.Lease, money(int64(more), USD))
		}
	}
	have, need := l.balance(le.balance()), l.inPayIn(le, target)-le.Hold
	if have < need {
		return refuse(CodeInsufficient, "customer %q has %s, %d slices of lease %d need %s more",
			l.customerName(le.Customer), money(have, le.PayIn), c.Slices, c.Lease, money(need, le.PayIn))
	}
	l.raise(c.Lease, le, target)
	l.charge(c.Lease, le)
	return l.granted(c.Lease, le.Hold)
}
