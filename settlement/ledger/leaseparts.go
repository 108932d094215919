package ledger

import (
	"cmp"
	"slices"
)

// leasePart is some of a lease's earnings, and what its customer was charged for them.
type leasePart struct {
	paid    NJ
	charged NUSD
	until   Time // the end of the hold that the charge got; 0: it got none
	periods periodSpan

	unclaimed DollarClaim  // the JOULE that added nothing to the supplier's claim, and the charge for it
	shares    periodShares // of the other JOULE and charge
}

// Fields implements Lister.
func (p *leasePart) Fields(f *Fields) {
	Num(f, "paid", &p.paid)
	Num(f, "charged", &p.charged)
	Num(f, "until", &p.until)
	p.periods.Fields(f)
	p.unclaimed.Fields(f)
	List(f, "shares", (*[]periodShare)(&p.shares))
}

func (p *leasePart) add(more leasePart) {
	p.paid += more.paid
	p.charged += more.charged
	p.until = max(p.until, more.until)
	p.periods.include(more.periods)
	p.unclaimed = p.unclaimed.plus(more.unclaimed)
	p.shares = p.shares.plus(more.shares)
}

// claimed returns the JOULE that added to the supplier's claim, and the charge for it.
func (p leasePart) claimed() DollarClaim {
	return DollarClaim{Amount: p.paid, Dollars: p.charged}.minus(p.unclaimed)
}

// upTo returns at most so much of a part's JOULE. It rounds the charge up.
func (p leasePart) upTo(amount NJ) leasePart {
	if amount < p.paid {
		p.charged = scaleUp(p.charged, amount, p.paid)
		p.unclaimed = p.unclaimed.times(int64(amount), int64(p.paid))
		p.paid = amount
		p.shares = p.shares.scaledTo(p.claimed())
	}
	return p
}

// cardPartsMax is how many of its latest card payments a lease tells apart.
const cardPartsMax = 3

// leaseParts has a lease's uncorrected earnings in the order in which corrections and chargebacks take them: those
// from each card payment, the latest first, and then the rest. Parts outlast their holds, so that the end of a hold
// doesn't change what a correction is worth (rule M20). Forks share the list, so no method changes it.
type leaseParts struct {
	lease LeaseID
	list  []leasePart
}

func (ps leaseParts) rowID() uint32 { return uint32(ps.lease) }

// Fields implements Lister.
func (ps *leaseParts) Fields(f *Fields) {
	Num(f, "lease", &ps.lease)
	List(f, "parts", &ps.list)
}

func (l *Ledger) checkLeaseParts(ck *check, ps leaseParts) {
	ck.within("parts", uint64(len(ps.list)), 1, cardPartsMax+1)
	for _, p := range ps.list {
		if l.Forgotten(ps.lease) || p.paid < 0 || p.charged < 0 || !areValid(p.unclaimed) || !p.shares.isValid() {
			ck.failf("part %+v is out of range, or its lease is forgotten", p)
		}
	}
}

func (ps leaseParts) with(p leasePart) leaseParts {
	ps.list = slices.Clone(ps.list)
	if len(ps.list) == 0 {
		ps.list = []leasePart{{}}
	}
	switch p.until {
	case 0:
		ps.list[len(ps.list)-1].add(p)
	case ps.list[0].until:
		ps.list[0].add(p)
	default:
		ps.list = slices.Insert(ps.list, 0, p)
	}
	if len(ps.list) > cardPartsMax+1 {
		ps.list[cardPartsMax].add(ps.list[cardPartsMax+1])
		ps.list = ps.list[:cardPartsMax+1]
	}
	return ps
}

// take returns the parts of up to so much JOULE, the parts that remain, and the amount that it didn't find.
func (ps leaseParts) take(amount NJ) (taken, left []leasePart, lacking NJ) {
	for _, p := range ps.list {
		if amount > 0 && p.paid > 0 {
			part := p.upTo(amount)
			p.paid -= part.paid
			p.charged -= part.charged
			p.unclaimed = p.unclaimed.minus(part.unclaimed)
			p.shares = p.shares.minus(part.shares)
			amount -= part.paid
			taken = append(taken, part)
		}
		left = append(left, p)
	}
	return taken, left, amount
}

// recentEarnings is what a lease has earned since its payment or period last changed. It is in the lease's row, so that
// usage records allocate nothing, and so that most leases need no leaseParts.
type recentEarnings struct {
	earningsKind
	since   uint32 // the period in which the lease began to spend its latest payment at risk
	until   Time   // the end of that payment's hold
	paid    NJ
	charged NUSD
}

type earningsKind struct {
	periods             periodSpan
	isHeld, isUnclaimed bool
}

// Fields implements Lister.
func (e *recentEarnings) Fields(f *Fields) {
	e.periods.Fields(f)
	f.Bool("is_held", &e.isHeld)
	f.Bool("is_unclaimed", &e.isUnclaimed)
	Num(f, "since", &e.since)
	Num(f, "until", &e.until)
	Num(f, "recent_paid", &e.paid)
	Num(f, "recent_charged", &e.charged)
}

func (e *recentEarnings) isEmpty() bool { return e.paid == 0 && e.charged == 0 }

func (e *recentEarnings) part() leasePart {
	p := leasePart{paid: e.paid, charged: e.charged, periods: e.periods}
	if e.isUnclaimed {
		p.unclaimed = DollarClaim{Amount: e.paid, Dollars: e.charged}
	}
	p.shares = e.periods.lastShare(p.claimed())
	if e.isHeld {
		p.until = cmp.Or(e.until, UntilLifted) // a late conversion can fill a hold that none of this lease's charges began
	}
	if e.isHeld && e.until != 0 {
		p.periods.include(onlyPeriod(e.since))
	}
	return p
}

// leaseEarnings is a lease with all of its parts. It has none before RevisionClaims, and once it is forgotten.
type leaseEarnings struct {
	*LeaseRow
	parts leaseParts
}

func (l *Ledger) withParts(id LeaseID, le *LeaseRow) leaseEarnings {
	parts, _ := l.leaseParts.get(uint32(id))
	parts.lease = id
	if !le.Recent.isEmpty() {
		parts = parts.with(le.Recent.part())
	}
	return leaseEarnings{LeaseRow: le, parts: parts}
}

func (l *Ledger) leaseEarnings(id LeaseID) leaseEarnings {
	return l.withParts(id, l.leases.get(int(id)))
}

// saveParts moves a lease's recent earnings to its parts, and removes what a correction has taken.
func (l *Ledger) saveParts(id LeaseID, le *LeaseRow, taken NJ) {
	parts := l.withParts(id, le).parts
	if len(parts.list) == 0 {
		return
	}
	_, parts.list, _ = parts.take(taken)
	l.leaseParts.put(parts)
	le.Recent.paid, le.Recent.charged = 0, 0
}

func (l *Ledger) addToParts(id LeaseID, le *LeaseRow, kind earningsKind, paid NJ, charged NUSD) {
	if charged == 0 {
		return
	}
	if kind != le.Recent.earningsKind {
		l.saveParts(id, le, 0)
		le.Recent.earningsKind = kind
	}
	le.Recent.paid += paid
	le.Recent.charged += charged
}

// spendPayment starts a part if a lease has reached another payment at risk.
func (l *Ledger) spendPayment(id LeaseID, le *LeaseRow, until Time) {
	if until == le.Recent.until {
		return
	}
	l.saveParts(id, le, 0)
	le.Recent.until = until
	le.Recent.since = l.suppliers.get(int(l.supplierOf(le.supplier))).recent.number
}

// partsOf returns what a correction of an amount would take. Earnings without a part count at the lease's average.
func (le leaseEarnings) partsOf(amount NJ) []leasePart {
	parts, _, lacking := le.parts.take(amount)
	if lacking > 0 {
		parts = append(parts, leasePart{paid: lacking, charged: le.whole().upTo(lacking).charged, periods: le.Periods})
	}
	return parts
}

// uncorrected limits an amount to the earnings that no correction has taken yet. The rest came from corrections in the
// supplier's favour. A forgotten lease has no parts, so its amount stays.
func (le leaseEarnings) uncorrected(amount NJ) NJ {
	if len(le.parts.list) == 0 {
		return amount
	}
	_, _, lacking := le.parts.take(amount)
	return amount - lacking
}

func (le *LeaseRow) whole() leasePart {
	return leasePart{paid: le.Paid, charged: le.Charged - le.Unconverted, periods: le.Periods}
}

// sumOf adds up partsOf.
func (le leaseEarnings) sumOf(amount NJ) (sum leasePart) {
	for _, part := range le.partsOf(amount) {
		sum.add(part)
	}
	return sum
}
