package ledger

import "slices"

// QuorumMax is the most operators that a policy may ask for.
const QuorumMax = 9

// Controls are the rules for orders. The zero value has none.
type Controls struct {
	Cluster   ClusterID
	Approvals ApprovalPolicy
	Bounds    Bounds
}

// Fields implements Lister.
func (c *Controls) Fields(f *Fields) {
	f.Raw("cluster", c.Cluster[:])
	c.Approvals.Fields(f)
	c.Bounds.Fields(f)
}

// Controls returns the rules for orders that are in force.
func (l *Ledger) Controls() Controls { return l.controls }

// ApprovalPolicy says which orders need several operators, and signatures (rules O2, O3).
type ApprovalPolicy struct {
	Operators uint8 // the giver included; 1: nothing waits
	Above     NUSD  // money up to this value needs no approval
	Signed    bool
}

// Fields implements Lister.
func (p *ApprovalPolicy) Fields(f *Fields) {
	Num(f, "operators", &p.Operators)
	Num(f, "above", &p.Above)
	f.Bool("signed", &p.Signed)
}

// Quorum returns how many operators must agree.
func (p *ApprovalPolicy) Quorum() int { return max(int(p.Operators), 1) }

// SetApprovals sets the approval policy, also for the orders that wait already.
type SetApprovals struct{ ApprovalPolicy }

func (*SetApprovals) Kind() CommandKind { return KindSetApprovals }

func (l *Ledger) setApprovals(c *SetApprovals) Result {
	var ck check
	ck.within("operators", uint64(c.Operators), 1, QuorumMax)
	if c.Above < 0 {
		ck.failf("above must be 0 or more, got %d", c.Above)
	}
	if res, ok := ck.result(); !ok {
		return res
	}
	if n := l.lastingSigners(); c.Signed && n < c.Quorum() {
		return refuse(CodeInsufficient, "signed: needs %d operators in the ledger with an SSH key and no expiry, there are %d", c.Quorum(), n)
	}
	l.controls.Approvals = c.ApprovalPolicy
	return Result{}
}

// Bounds keep slips of the finger out of the ledger (rule O4).
type Bounds struct {
	RatePPM       uint32 // by how much the higher of an old and a new rate may exceed the lower; 0: no bound
	KeepSuppliers bool   // no rate or stake policy may leave a supplier short of stake who has enough now
}

// Fields implements Lister.
func (b *Bounds) Fields(f *Fields) {
	Num(f, "rate_ppm", &b.RatePPM)
	f.Bool("keep_suppliers", &b.KeepSuppliers)
}

// SetBounds sets the bounds, all at once.
type SetBounds struct{ Bounds }

func (*SetBounds) Kind() CommandKind { return KindSetBounds }

func (l *Ledger) setBounds(c *SetBounds) Result {
	l.controls.Bounds = c.Bounds
	return Result{}
}

// RatesApart reports whether the higher of two rates exceeds the lower by more than ppm.
func RatesApart(a, b NUSD, ppm uint32) bool {
	return a > 0 && b > 0 && apart(max(a, b), min(a, b), ppm)
}

func (l *Ledger) checkBounds(cmd Command) Result {
	bounds := &l.controls.Bounds
	var from, to NUSD
	switch c := cmd.(type) {
	case *SetRate:
		inForce, _ := l.Rate()
		from, to = inForce.NUSDPerJoule, c.NUSDPerJoule
	case *ProposeRate: // nobody signs a feed's rates, so they must stay near one that was signed
		if l.controls.Approvals.Signed && bounds.RatePPM > 0 {
			from, to = l.lastManualRate(), c.NUSDPerJoule
		}
	}
	if bounds.RatePPM > 0 && RatesApart(from, to, bounds.RatePPM) {
		return refuse(CodeForbidden, "the rate %s is further from %s than the operators' bound allows", money(int64(to), USD), money(int64(from), USD))
	}
	if bounds.KeepSuppliers {
		if short := l.StakeShortfalls(cmd); len(short) > 0 {
			return refuse(CodeStake, "supplier %q and %d others would be short of stake, which the operators' bound forbids", l.supplierName(short[0].Supplier), len(short)-1)
		}
	}
	return Result{}
}

// lastManualRate returns the last rate that was set by hand, else the first rate, else 0.
func (l *Ledger) lastManualRate() NUSD {
	for i := range slices.Backward(l.rates) {
		if !l.rates[i].Proposed || l.rates[i].ID == 1 {
			return l.rates[i].NUSDPerJoule
		}
	}
	return l.forgetting.ManualRate
}

// StakeShortfalls returns the suppliers that have enough stake now, and would get no more
// leases after a SetRate or SetStakePolicy. Required is what would be asked of each.
func (l *Ledger) StakeShortfalls(cmd Command) (short []Stake) {
	policy := l.policy.Stake
	rate, _ := l.Rate()
	switch c := cmd.(type) {
	case *SetRate:
		rate.NUSDPerJoule = c.NUSDPerJoule
		if c.NUSDPerJoule <= 0 {
			return nil
		}
	case *SetStakePolicy:
		policy = c.StakePolicy
		if c.BasePerHost < 0 {
			return nil
		}
	default:
		return nil
	}
	for id := range l.SupplierCount() {
		s, _ := l.Stake(id + 1)
		if required := policy.required(s.Hosts, l.exposureToStake(s.Exposure), rate.NUSDPerJoule); s.Required <= s.Bonded && s.Bonded < required {
			s.Required = required
			short = append(short, s)
		}
	}
	return short
}
