package ledger

import (
	"cmp"
	"fmt"
	"math"

	"github.com/joulecloud/joule/settlement/dimension"
)

// A lease with a cap costs at most that much for each hour of its billed time (rule U10). Time,
// memory and GPUs have a fixed price per hour. The rest of the cap is the allowance for what the host
// measures: CPU time and the extra dimensions. Usage beyond the allowance is refused, like usage
// beyond a bound, so bills and receipts need no other arithmetic.

// BoundCap says that the lease's cap has cut a claim. It leaves bit 6 for the next dimension.
const BoundCap Bound = 1 << 7

// LeaseCap is the state of a lease's cap.
type LeaseCap struct {
	Hourly          NUSD        // 0: the lease has no cap
	Billed, Standby ExtraTotals // what the cap has allowed of the extra dimensions

	StandbyHourly NUSD // 0: only Hourly limits standby time. Not in Fields: snapshots have it from RevisionDollars on
}

// Fields implements Lister.
func (c *LeaseCap) Fields(f *Fields) {
	Num(f, "cap", &c.Hourly)
	trimmed(f, "cap.billed", c.Billed[:])
	trimmed(f, "cap.standby", c.Standby[:])
}

// LeaseCapped follows the LeaseOpened of a lease that has a cap.
type LeaseCapped struct {
	Lease  LeaseID
	Hourly NUSD
}

// Kind implements Fact.
func (*LeaseCapped) Kind() EntryKind { return EntryLeaseCapped }

// Fields implements Fact.
func (c *LeaseCapped) Fields(f *Fields) {
	Num(f, "lease", &c.Lease)
	Num(f, "hourly", &c.Hourly)
}

func (c *LeaseCapped) lease() LeaseID { return c.Lease }

// StandbyCapped follows the LeaseCapped of a lease that also has a cap for standby time.
type StandbyCapped struct{ LeaseCapped }

// Kind implements Fact.
func (*StandbyCapped) Kind() EntryKind { return EntryStandbyCapped }

// cappedFields lists the command without its caps, and then the caps.
func (c *OpenLease) cappedFields(f *Fields) {
	kind := c.Kind() // before the fields that decide it are read
	plain := c.withoutCap()
	nested(f, &plain, KindOpenCappedLease)
	if f.In != nil {
		*c = *plain
	}
	at := f.offset()
	Num(f, "cap", &c.Cap)
	if kind == KindOpenStandbyCappedLease {
		Num(f, "standby_cap", &c.StandbyCap)
	}
	if c.Kind() != kind {
		f.fail("cap", at, "must not be 0")
	}
}

func (c OpenLease) withoutCap() *OpenLease {
	c.Cap, c.StandbyCap = 0, 0
	return &c
}

// Allowance returns what a cap leaves per hour for CPU time and the extra dimensions. It is negative
// if the fixed prices alone exceed the cap.
func Allowance(hourlyCap NUSD, r Resources, p Prices) NUSD {
	r.MilliCores = 0
	fixed, ok := hourly(r, &p)
	if !ok {
		return -1
	}
	return hourlyCap - fixed
}

// StandbyAllowance is Allowance for time on standby, which costs percent of the prices. It counts usage
// at the full prices too. standbyCap may be 0.
func StandbyAllowance(hourlyCap, standbyCap NUSD, percent uint8, r Resources, p Prices) NUSD {
	if standbyCap != 0 && percent != 0 {
		hourlyCap = min(hourlyCap, scale(standbyCap, 100, int64(percent)))
	}
	return Allowance(hourlyCap, r, p)
}

// checkStandbyCap refuses a lease whose fixed prices on standby are above its cap for that.
func (l *Ledger) checkStandbyCap(c *OpenLease, offer Prices, percent uint8) Result {
	if c.StandbyCap == 0 {
		return Result{}
	}
	if StandbyAllowance(c.Cap, c.StandbyCap, percent, c.Resources, offer) < 0 {
		return refuse(CodeTooDear, "host %q asks more for this task's time, memory and GPUs on standby than its cap of %s an hour", c.Host, money(int64(c.StandbyCap), USD))
	}
	return l.checkFollows(RevisionDollars)
}

// checkCap refuses a lease whose fixed prices are above its cap.
func (c *OpenLease) checkCap(offer Prices) (Result, bool) {
	if c.Cap == 0 || Allowance(c.Cap, c.Resources, offer) >= 0 {
		return Result{}, true
	}
	return refuse(CodeTooDear, "host %q asks more for this task's time, memory and GPUs than its cap of %s an hour", c.Host, money(int64(c.Cap), USD)), false
}

// applyCap cuts a lease's bounded usage to its allowance. billed and standby are its totals
// before the record. Active and standby time each have their own allowance.
func (x *ExtraLease) applyCap(le *LeaseRow, billed, standby Totals) {
	prices := le.Prices.With(x.Prices)
	bounded := x.boundedUsage(le)
	limit := func(allowance NUSD, totals *Totals, extras *ExtraTotals, before Totals, claimed ExtraTotals) {
		wanted := totals.With(claimed)
		budget := u128{}.addMul(uint64(allowance), totals.WallMs).divSat(hourMs)
		allowed := fitBudget(before.With(*extras), wanted, prices, budget)
		for _, i := range measuredDimensions {
			if allowed[i] < wanted[i] {
				le.Bounds |= BoundCap
			}
		}
		totals.CPUMs = allowed[dimension.CPU]
		copy(extras[:], allowed[dimension.Core:])
	}
	limit(Allowance(x.Cap.Hourly, le.Resources, le.Prices), &le.Billed, &x.Cap.Billed, billed, bounded.Billed)
	limit(x.Cap.standbyAllowance(le), &le.Standby, &x.Cap.Standby, standby, bounded.Standby)
}

func (c *LeaseCap) standbyAllowance(le *LeaseRow) NUSD {
	return StandbyAllowance(c.Hourly, c.StandbyHourly, le.StandbyPercent, le.Resources, le.Prices)
}

// measuredDimensions are paid from a cap's allowance, in this order. CPU time comes last, since the
// host can throttle it.
var measuredDimensions = func() (order []int) {
	for i := dimension.Core; i < dimension.Count; i++ {
		order = append(order, i)
	}
	return append(order, dimension.CPU)
}()

// fitBudget raises the measured totals towards wanted, as far as the budget pays for them all.
// No total falls, so nothing that was charged is taken back.
func fitBudget(totals, wanted dimension.Totals, prices dimension.Prices, budget int64) dimension.Totals {
	for _, i := range measuredDimensions {
		left := budget
		for _, other := range measuredDimensions {
			if other != i {
				left = max(0, left-costRoundedUp(totals[other], prices[other], other))
			}
		}
		most := uint64(math.MaxUint64)
		if prices[i] > 0 {
			most = uint64(u128{}.addMul(uint64(left), dimension.Table[i].Unit.PerPrice).divSat(uint64(prices[i])))
		}
		totals[i] = min(wanted[i], max(totals[i], most))
	}
	return totals
}

func costRoundedUp(total uint64, price int64, dim int) int64 {
	perPrice := dimension.Table[dim].Unit.PerPrice
	return u128{}.addMul(total, uint64(price)).add(perPrice - 1).divSat(perPrice)
}

// verifyCap checks that a lease costs no more than its cap allows.
func (x *ExtraLease) verifyCap(le *LeaseRow) error {
	if x == nil || x.Cap.Hourly == 0 {
		return nil
	}
	standbyCap := min(x.Cap.Hourly, cmp.Or(x.Cap.StandbyHourly, x.Cap.Hourly))
	most := NUSD(u128{}.addMul(uint64(x.Cap.Hourly), le.Billed.WallMs).addMul(uint64(standbyCap), le.Standby.WallMs).divSat(hourMs))
	if cost := x.cost(le); cost > most {
		return fmt.Errorf("costs %d, but its cap of %d an hour allows %d", cost, x.Cap.Hourly, most)
	}
	return nil
}

// validCap reports whether a lease of a snapshot can have this cap.
func (l *Ledger) validCap(c LeaseCap, le *LeaseRow) bool {
	if c == (LeaseCap{}) {
		return true
	}
	return l.hasCaps && c.Hourly > 0 && c.StandbyHourly >= 0 && c.standbyAllowance(le) >= 0
}
