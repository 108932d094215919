package ledger

import "math"

// EarnedStake lets a supplier begin without JOULE (rule F6). Its first lease needs no stake, and
// neither do leases worth Starter an hour. A share of its earnings then builds the stake.
type EarnedStake struct {
	SharePPM uint32 // of earnings; 0: the policy is off
	Starter  NUSD
}

// Fields implements Lister.
func (p *EarnedStake) Fields(f *Fields) {
	Num(f, "share_ppm", &p.SharePPM)
	Num(f, "starter", &p.Starter)
}

func (p *EarnedStake) validate() (Result, bool) {
	var ck check
	ck.within("share_ppm", uint64(p.SharePPM), 0, 1_000_000)
	ck.within("starter", uint64(p.Starter), 0, uint64(PriceMax))
	if p.SharePPM == 0 && p.Starter != 0 {
		ck.failf("starter must be 0 while share_ppm is 0, got %d", p.Starter)
	}
	return ck.result()
}

// SetEarnedStake sets the policy for earnings from then on.
type SetEarnedStake struct{ EarnedStake }

// Kind implements Command.
func (*SetEarnedStake) Kind() CommandKind { return KindSetEarnedStake }

// EarnedStakeSet records a new policy.
type EarnedStakeSet struct{ EarnedStake }

// Kind implements Fact.
func (*EarnedStakeSet) Kind() EntryKind { return EntryEarnedStake }

func (l *Ledger) setEarnedStake(c *SetEarnedStake) Result {
	if res, ok := c.validate(); !ok {
		return res
	}
	l.earnedStake = c.EarnedStake
	if c.SharePPM == 0 {
		for id := range l.suppliers.all() {
			l.suppliers.edit(id).earned = 0
		}
	}
	l.note(&EarnedStakeSet{EarnedStake: c.EarnedStake})
	return Result{}
}

// EarnedStake returns the policy in force.
func (l *Ledger) EarnedStake() EarnedStake { return l.earnedStake }

// exposureToStake returns the part of a supplier's open leases that its stake must cover.
func (l *Ledger) exposureToStake(exposure NUSD) NUSD { return max(exposure-l.earnedStake.Starter, 0) }

// countEarnings notes a payment to a lease's supplier for the next BuildStakes.
func (l *Ledger) countEarnings(le *LeaseRow, paid NJ) {
	if l.earnedStake.SharePPM == 0 {
		return
	}
	s := l.suppliers.edit(int(l.hosts.get(int(le.Host)).supplier))
	s.earned = NJ(addSat(int64(s.earned), int64(paid)))
}

// BuildStakes bonds the policy's share of what each supplier has earned since the last BuildStakes.
// The leader proposes it.
type BuildStakes struct{}

// Kind implements Command.
func (*BuildStakes) Kind() CommandKind { return KindBuildStakes }

// Fields implements Command.
func (*BuildStakes) Fields(*Fields) {}

func (l *Ledger) buildStakes(key string, _ *BuildStakes) Result {
	if key != "" {
		return refuse(CodeInvalid, "key must be empty for building stakes, got %s", quote(key))
	}
	for id, s := range l.suppliers.all() {
		if s.earned == 0 {
			continue
		}
		amount := min(share(s.earned, l.earnedStake.SharePPM), l.stakeGoal(s)-l.bonded(s), NJ(l.balance(s.joule)))
		l.suppliers.edit(id).earned = 0
		if amount > 0 {
			l.transfer(&Transfer{Debit: s.joule, Credit: l.stakeAccount(SupplierID(id)), Amount: int64(amount), Reason: ReasonBond})
		}
	}
	return Result{}
}

// stakeGoal is the stake at which a supplier keeps all its earnings. It covers twice the open leases
// or twice the starter amount, so that the supplier has room to grow.
func (l *Ledger) stakeGoal(s *supplier) NJ {
	exposure := min(max(s.exposure, l.earnedStake.Starter), math.MaxInt64/2)
	return l.required(s.hosts, 2*exposure)
}

// StakesToBuild reports whether a BuildStakes has any earnings to look at.
func (l *Ledger) StakesToBuild() bool {
	for _, s := range l.suppliers.all() {
		if s.earned > 0 {
			return true
		}
	}
	return false
}

// StakeCovers reports whether the stake of a host's supplier allows another lease with these resources.
func (l *Ledger) StakeCovers(h *Host, r Resources) bool {
	value, ok := hourly(r, &h.Offer)
	if ok && len(l.rates) > 0 {
		_, ok = l.staked(h.Supplier, value)
	}
	return ok
}
