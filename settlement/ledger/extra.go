package ledger

import (
	"cmp"
	"fmt"
	"math"
	"math/bits"

	"github.com/joulecloud/joule/settlement/dimension"
)

// Extra dimensions (see package dimension) have a table and journal entries of their own,
// so a lease without a price for any takes no more memory or journal than the core ones need.

// ExtraPrices holds a price for each extra dimension.
type ExtraPrices [dimension.Extras]NUSD

// ExtraTotals holds usage for each extra dimension.
type ExtraTotals [dimension.Extras]uint64

// ExtraKnown has bit i set if the usage of extra dimension i was measured (rule U4).
type ExtraKnown uint8

// Has reports whether bit i is set.
func (k ExtraKnown) Has(i int) bool { return k>>i&1 != 0 }

// Width is the number of extra dimensions up to the last known one.
func (k ExtraKnown) Width() int { return bits.Len8(uint8(k)) }

// ExtraClaim is the usage of extra dimensions that a host reports. Both totals count from
// the start of the lease, over all epochs.
type ExtraClaim struct {
	Known           ExtraKnown
	Active, Standby ExtraTotals
}

// ExtraLease holds the extra dimensions and the cap of a lease that has a price for any, or a cap.
type ExtraLease struct {
	ExtraAgreed
	Claimed ExtraClaim // the highest totals that the host has reported
	Cap     LeaseCap   // not in Fields: snapshots have it only once a lease has had a cap
}

func (x *ExtraLease) Fields(f *Fields) {
	x.ExtraAgreed.Fields(f)
	Num(f, "known", &x.Claimed.Known)
	trimmed(f, "claimed", x.Claimed.Active[:])
	trimmed(f, "claimed_standby", x.Claimed.Standby[:])
}

// extraOf returns a lease's extra dimensions for reading, or nil if it has none.
func (l *Ledger) extraOf(id LeaseID) *ExtraLease {
	if !l.hasExtra.has(uint64(id)) {
		return nil
	}
	return l.extras.get(int(l.extraRows[id]))
}

func (l *Ledger) addExtra(x *ExtraLease) {
	l.ownMaps()
	i, row := l.extras.add()
	*row = *x
	l.hasExtra.add(uint64(x.Lease))
	l.extraRows[x.Lease] = uint32(i)
}

// openExtra stores and records the extra dimensions and the cap of a new lease.
func (l *Ledger) openExtra(id LeaseID, x *ExtraLease) {
	x.Lease = id
	l.addExtra(x)
	if x.Prices != (ExtraPrices{}) {
		l.note(&x.ExtraAgreed)
	}
	if x.Cap.Hourly != 0 {
		l.hasCaps = true
		l.note(&LeaseCapped{Lease: id, Hourly: x.Cap.Hourly})
	}
	if x.Cap.StandbyHourly != 0 {
		l.note(&StandbyCapped{LeaseCapped{Lease: id, Hourly: x.Cap.StandbyHourly}})
	}
}

// newExtra returns the extra dimensions of a new lease, or nil if the offer prices none and there is no cap.
func newExtra(offer ExtraPrices, limits ExtraLimits, limit LeaseCap) *ExtraLease {
	if offer == (ExtraPrices{}) && limit.Hourly == 0 {
		return nil
	}
	x := &ExtraLease{ExtraAgreed: ExtraAgreed{Prices: offer}, Cap: limit}
	for i, price := range offer {
		if price != 0 {
			most := dimension.Extra(i).MaxPerMs
			x.MaxPerMs[i] = min(most, cmp.Or(limits[i].MaxPerMs, most))
		}
	}
	return x
}

// acceptExtra takes a record's extra totals, after its wall time was bounded. It ignores a
// total that has decreased instead of refusing the record: a host that has lost its spool
// can't measure past levels again, and must still be paid for the core dimensions.
// It then applies the lease's cap; billed and standby are the lease's totals before the record.
func (l *Ledger) acceptExtra(r *Record, le *LeaseRow, billed, standby Totals) {
	x := l.extras.edit(int(l.extraRows[r.Lease]))
	for i, price := range x.Prices {
		if c := &x.Claimed; price != 0 && r.Extra.Known.Has(i) {
			c.Known |= 1 << i
			c.Active[i] = max(c.Active[i], r.Extra.Active[i])
			c.Standby[i] = max(c.Standby[i], r.Extra.Standby[i])
		}
	}
	if x.Cap.Hourly != 0 {
		x.applyCap(le, billed, standby)
	}
	if x.Claimed.Known == 0 {
		return
	}
	for i, refused := range x.boundedUsage(le).Refused {
		if refused > 0 {
			le.Bounds |= 1 << (dimension.Core + i)
		}
	}
	l.note(new(x.usage(le)))
}

// usage returns the claims within their bounds and the lease's cap.
func (x *ExtraLease) usage(le *LeaseRow) ExtraUsage {
	u := x.boundedUsage(le)
	if x.Cap.Hourly == 0 {
		return u
	}
	for i := range u.Billed {
		u.Billed[i] = min(u.Billed[i], x.Cap.Billed[i])
		u.Standby[i] = min(u.Standby[i], x.Cap.Standby[i])
		u.Refused[i] = satSum(x.Claimed.Active[i]-u.Billed[i], x.Claimed.Standby[i]-u.Standby[i])
	}
	return u
}

// boundedUsage bounds the claims by the lease's billed time (rule U6).
func (x *ExtraLease) boundedUsage(le *LeaseRow) ExtraUsage {
	c := &x.Claimed
	u := ExtraUsage{Lease: x.Lease, Known: c.Known}
	for i, perMs := range x.MaxPerMs {
		u.Billed[i] = min(c.Active[i], mulSat(le.Billed.WallMs, perMs))
		u.Standby[i] = min(c.Standby[i], mulSat(le.Standby.WallMs, perMs))
		u.Refused[i] = satSum(c.Active[i]-u.Billed[i], c.Standby[i]-u.Standby[i])
	}
	return u
}

// cost is the lease's exact cost in all dimensions, rounded down once (rules M3, S3).
func (x *ExtraLease) cost(le *LeaseRow) NUSD {
	u := x.usage(le)
	active, standby := le.Billed.With(u.Billed), le.Standby.With(u.Standby)
	var sum exactCost
	for i, price := range le.Prices.With(x.Prices) {
		standbyPrice := price * int64(le.StandbyPercent) / 100
		sum.add(u128{}.addMul(active[i], uint64(price)).addMul(standby[i], uint64(standbyPrice)), &dimension.Table[i].Unit)
	}
	return sum.floor()
}

// holdFor returns the money to hold for the extra dimensions over ms milliseconds, or 0 if x is
// nil. It assumes HoldPerMs of each, because their maximum would tie up far more than tasks
// spend. The ledger takes any excess from the balance when the usage is reported.
func (x *ExtraLease) holdFor(ms uint32) NUSD {
	if x == nil {
		return 0
	}
	var sum exactCost
	for i, price := range x.Prices {
		d := dimension.Extra(i)
		sum.add(u128{}.addMul(mulSat(uint64(ms), min(d.HoldPerMs, x.MaxPerMs[i])), uint64(price)), &d.Unit)
	}
	sum.fraction += dimension.PerPriceMultiple - 1 // rounds up
	return sum.floor()
}

// exactCost sums costs in different units without rounding. It saturates at MaxInt64.
type exactCost struct {
	whole    int64
	fraction uint64 // in 1/PerPriceMultiple nUSD; each term adds less than 2⁵²
}

// add adds a product of usage and price.
func (c *exactCost) add(product u128, unit *dimension.Unit) {
	whole, rest, ok := product.div(unit.PerPrice)
	if !ok {
		whole = math.MaxInt64
	}
	c.whole = addSat(c.whole, whole)
	c.fraction += rest * (dimension.PerPriceMultiple / unit.PerPrice)
}

func (c *exactCost) floor() NUSD {
	return NUSD(addSat(c.whole, int64(c.fraction/dimension.PerPriceMultiple)))
}

// stateOfExtras adds the extra dimensions of offers and leases to a state.
func (l *Ledger) stateOfExtras(st *State) {
	for i, h := range l.hosts.all() {
		if h.extraOffer != (ExtraPrices{}) {
			st.ExtraOffers = append(st.ExtraOffers, ExtraOffered{Host: HostID(i), Prices: h.extraOffer})
		}
	}
	st.Caps = l.hasCaps
	st.ExtraLeases = tableOf(&l.extras, func(_ int, x, out *ExtraLease) { *out = *x })
}

// restoreExtras is the inverse of stateOfExtras. Hosts and leases are restored already.
func (l *Ledger) restoreExtras(st *State) error {
	valid := func(p ExtraPrices) bool { return p != ExtraPrices{} && validPrices(Prices{}.With(p)) }
	l.hasCaps = st.Caps
	var lastHost HostID
	for _, o := range st.ExtraOffers {
		if o.Host <= lastHost || o.Host > l.HostCount() || !valid(o.Prices) {
			return fmt.Errorf("restore extra offer %+v: out of range or out of order", o)
		}
		l.hosts.edit(int(o.Host)).extraOffer, lastHost = o.Prices, o.Host
	}
	if st.ExtraLeases.Count == 0 {
		return nil
	}
	var lastLease LeaseID
	return restoreTable("extra lease", &st.ExtraLeases, func(_ int, x *ExtraLease) error {
		le, ok := l.lease(x.Lease)
		for i, perMs := range x.MaxPerMs {
			ok = ok && perMs <= dimension.Extra(i).MaxPerMs
		}
		onlyCapped := x.Cap.Hourly != 0 && x.Prices == ExtraPrices{}
		if !ok || x.Lease <= lastLease || !valid(x.Prices) && !onlyCapped || !l.validCap(x.Cap, le) {
			return fmt.Errorf("%+v: out of range or out of order", *x)
		}
		lastLease = x.Lease
		le.Slice = le.mostFor(x, l.leaseTerms.get(int(x.Lease)).sliceMs)
		l.addExtra(x)
		return nil
	})
}
