package report

import (
	"math"
	"math/big"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

// lease is what the index must remember to turn a lease's next entry into sums. It is kept
// after the lease's end, for late conversions and corrections.
type lease struct {
	Group
	payIn           ledger.Currency
	feePPM          int64
	standbyPercent  int64
	prices          dimension.Prices
	charged         int64 // so far, in nUSD
	chargedNJ       int64
	billed, standby dimension.Totals

	day  Day
	sums *Sums // the batch's cell for that day; not stored
}

func (l *lease) encode() []byte {
	b := appendUints(make([]byte, 0, 96), uint64(l.Customer), uint64(l.Supplier), uint64(l.Host))
	b = appendText(b, l.Job)
	b = appendUints(b, uint64(l.payIn), uint64(l.feePPM), uint64(l.standbyPercent), uint64(l.charged), uint64(l.chargedNJ))
	for _, price := range l.prices {
		b = appendUints(b, uint64(price))
	}
	return appendUints(appendUints(b, l.billed[:]...), l.standby[:]...)
}

func decodeLease(v value) *lease {
	l := &lease{
		Group: Group{Customer: ledger.CustomerID(v.uint()), Supplier: ledger.SupplierID(v.uint()), Host: ledger.HostID(v.uint()), Job: v.text()},
		payIn: ledger.Currency(v.uint()), feePPM: v.int(), standbyPercent: v.int(), charged: v.int(), chargedNJ: v.int(),
	}
	for i := range l.prices {
		l.prices[i] = v.int()
	}
	v.uints(l.billed[:])
	v.uints(l.standby[:])
	return l
}

// charge rounds the fee down on the lease's whole charge, as the ledger does in JOULE, so that
// rounding doesn't add up over records.
func (l *lease) charge(nusd int64) {
	before := l.fee()
	l.charged += nusd
	l.sums.ChargedNUSD += nusd
	l.sums.FeeNUSD += l.fee() - before
}

func (l *lease) fee() int64 {
	const million = 1_000_000
	return l.charged/million*l.feePPM + l.charged%million*l.feePPM/million
}

// use takes new totals for the dimensions from first on.
func (l *lease) use(first int, billed, standby []uint64) {
	for i, n := range billed {
		l.sums.Usage[first+i] += n - l.billed[first+i]
	}
	before := l.standby[dimension.Base]
	copy(l.billed[first:], billed)
	copy(l.standby[first:], standby)
	l.sums.StandbyMs += int64(l.standby[dimension.Base] - before)
}

// cost is the price of the lease's usage so far, in whole nUSD (rules M3, S3).
func (l *lease) cost() int64 {
	var sum, term, factor big.Int
	add := func(i int, total uint64, price int64) {
		if total != 0 && price != 0 {
			term.Mul(term.SetUint64(total), factor.SetInt64(price))
			sum.Add(&sum, term.Mul(&term, factor.SetUint64(dimension.PerPriceMultiple/dimension.Table[i].Unit.PerPrice)))
		}
	}
	for i, price := range l.prices {
		add(i, l.billed[i], price)
		add(i, l.standby[i], price*l.standbyPercent/100)
	}
	sum.Quo(&sum, factor.SetUint64(dimension.PerPriceMultiple))
	if !sum.IsInt64() {
		return math.MaxInt64
	}
	return sum.Int64()
}

// valueOf converts nJ to nUSD at the average rate at which the lease's customer has paid.
func (l *lease) valueOf(nj int64) int64 {
	if l.chargedNJ == 0 {
		return 0
	}
	n := big.NewInt(nj)
	return n.Quo(n.Mul(n, big.NewInt(l.charged)), big.NewInt(l.chargedNJ)).Int64()
}
