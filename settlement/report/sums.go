package report

import "github.com/joulecloud/joule/settlement/dimension"

// Sums is what some leases moved and used in a period.
type Sums struct {
	ChargedNUSD     int64 // for a customer who pays in JOULE, the cost of the usage, as on its bill
	FeeNUSD         int64 // the operator's share of that
	ChargedNJ       int64 // to customers who pay in JOULE
	PaidNJ          int64 // to suppliers
	FeeNJ           int64
	RefundedNUSD    int64 // by corrections: to customers, less what they took from them
	RefundedNJ      int64
	RefundedNJValue int64 // in nUSD, at the average rate at which each lease was paid
	TakenBackNJ     int64 // by corrections: from suppliers, less what they gave them
	Leases          int64 // that were opened
	StandbyMs       int64
	Usage           dimension.Totals
}

func (s *Sums) amounts() [11]*int64 {
	return [...]*int64{&s.ChargedNUSD, &s.FeeNUSD, &s.ChargedNJ, &s.PaidNJ, &s.FeeNJ,
		&s.RefundedNUSD, &s.RefundedNJ, &s.RefundedNJValue, &s.TakenBackNJ, &s.Leases, &s.StandbyMs}
}

func (s *Sums) add(o *Sums)      { s.addTimes(o, 1) }
func (s *Sums) subtract(o *Sums) { s.addTimes(o, -1) }

func (s *Sums) addTimes(o *Sums, factor int64) {
	to := s.amounts()
	for i, n := range o.amounts() {
		*to[i] += *n * factor
	}
	for i, n := range o.Usage {
		s.Usage[i] += n * uint64(factor)
	}
}

func (s *Sums) encode() []byte {
	b := make([]byte, 0, 64)
	for _, n := range s.amounts() {
		b = appendUints(b, uint64(*n))
	}
	return appendUints(b, s.Usage[:]...)
}

// addEncoded adds what encode wrote, or nothing for nil.
func (s *Sums) addEncoded(v value) {
	for _, n := range s.amounts() {
		*n += v.int()
	}
	for i := range s.Usage {
		s.Usage[i] += v.uint()
	}
}

// sumsBy holds sums by a key.
type sumsBy[K comparable] map[K]*Sums

func (m sumsBy[K]) at(key K) *Sums {
	s := m[key]
	if s == nil {
		s = new(Sums)
		m[key] = s
	}
	return s
}
