package ledger

// leasePart is some of a lease's earnings, and what its customer was charged for them.
type leasePart struct {
	paid    NJ
	charged NUSD
	periods periodSpan

	unclaimed DollarClaim // the JOULE that added nothing to the supplier's claim, and the charge for it
}

func (p *leasePart) add(more leasePart) {
	p.paid += more.paid
	p.charged += more.charged
	p.unclaimed = p.unclaimed.plus(more.unclaimed)
	p.periods.include(more.periods)
}

func (p leasePart) isNegative() bool { return p.paid < 0 || p.charged < 0 || !areValid(p.unclaimed) }

// upTo returns at most so much of a part's JOULE. It rounds the charge up.
func (p leasePart) upTo(amount NJ) leasePart {
	if amount < p.paid {
		p.charged = scaleUp(p.charged, amount, p.paid)
		p.unclaimed = p.unclaimed.times(int64(amount), int64(p.paid))
		p.paid = amount
	}
	return p
}

// cardPartsMax is how many of its latest card payments a lease tells apart.
const cardPartsMax = 3

// leaseParts has a lease's uncorrected earnings in the order in which corrections and chargebacks take them: those
// from each card payment, the latest first, and then the rest. Parts outlast their holds, so that the end of a hold
// doesn't change what a correction is worth (rule M20).
type leaseParts struct {
	list  [cardPartsMax + 1]leasePart
	until Time // the end of the latest payment's waiting period
}

// Fields implements Lister.
func (ps *leaseParts) Fields(f *Fields) {
	for i := range ps.list {
		Num(f, "part_paid", &ps.list[i].paid)
		Num(f, "part_charged", &ps.list[i].charged)
		ps.list[i].periods.Fields(f)
		ps.list[i].unclaimed.Fields(f)
	}
	Num(f, "part_until", &ps.until)
}

// spend starts a part if the lease has reached another payment.
func (ps *leaseParts) spend(until Time, period periodSpan) {
	if until == ps.until {
		return
	}
	ps.list[cardPartsMax].add(ps.list[cardPartsMax-1])
	copy(ps.list[1:cardPartsMax], ps.list[:])
	ps.list[0] = leasePart{periods: period}
	ps.until = until
}

// take removes up to so much JOULE, and returns the amount that it didn't find.
func (ps *leaseParts) take(amount NJ) (taken []leasePart, lacking NJ) {
	for i, p := range ps.list {
		if amount <= 0 || p.paid == 0 {
			continue
		}
		part := p.upTo(amount)
		ps.list[i].paid -= part.paid
		ps.list[i].charged -= part.charged
		ps.list[i].unclaimed = p.unclaimed.minus(part.unclaimed)
		amount -= part.paid
		taken = append(taken, part)
	}
	return taken, amount
}

// partsOf returns what a correction of an amount would take. Earnings without a part count at the lease's average.
func (le *LeaseRow) partsOf(amount NJ) []leasePart {
	scratch := le.Parts
	parts, lacking := scratch.take(amount)
	if lacking > 0 {
		parts = append(parts, leasePart{paid: lacking, charged: le.whole().upTo(lacking).charged, periods: le.Periods})
	}
	return parts
}

// uncorrected limits an amount to the earnings that no correction has taken yet. The rest came from corrections in the
// supplier's favour. A forgotten lease has no parts, so its amount stays.
func (le *LeaseRow) uncorrected(amount NJ) NJ {
	if le.Parts == (leaseParts{}) {
		return amount
	}
	scratch := le.Parts
	_, lacking := scratch.take(amount)
	return amount - lacking
}

func (le *LeaseRow) whole() leasePart {
	return leasePart{paid: le.Paid, charged: le.Charged - le.Unconverted, periods: le.Periods}
}

// sumOf adds up partsOf.
func (le *LeaseRow) sumOf(amount NJ) (sum leasePart) {
	for _, part := range le.partsOf(amount) {
		sum.add(part)
	}
	return sum
}
