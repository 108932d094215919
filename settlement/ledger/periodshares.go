package ledger

import (
	"cmp"
	"slices"
)

// periodShare is what a lease or a hold has earned in one of its supplier's periods.
type periodShare struct {
	DollarClaim
	period uint32
}

// Fields implements Lister.
func (s *periodShare) Fields(f *Fields) {
	s.DollarClaim.Fields(f)
	Num(f, "period", &s.period)
}

// periodShares is sorted by period. Forks and snapshots share these lists, so no method changes its receiver.
type periodShares []periodShare

// lastShare puts earnings into a span's last period.
func (s periodSpan) lastShare(earned DollarClaim) periodShares {
	if s.end == 0 || earned.isEmpty() {
		return nil
	}
	return periodShares{{DollarClaim: earned, period: s.end - 1}}
}

func comparePeriods(a, b periodShare) int { return cmp.Compare(a.period, b.period) }

func (ss periodShares) isValid() bool {
	isNegative := func(s periodShare) bool { return !areValid(s.DollarClaim) }
	return len(ss) <= claimPeriodsMax && slices.IsSortedFunc(ss, comparePeriods) && !slices.ContainsFunc(ss, isNegative)
}

func (ss periodShares) sum() (sum DollarClaim) {
	for _, s := range ss {
		sum = sum.plus(s.DollarClaim)
	}
	return sum
}

// plus adds two lists. Beyond claimPeriodsMax, the smallest share joins the next one.
func (ss periodShares) plus(more periodShares) periodShares {
	ss = slices.Clone(ss)
	for _, s := range more {
		if i, found := slices.BinarySearchFunc(ss, s, comparePeriods); found {
			ss[i].DollarClaim = ss[i].plus(s.DollarClaim)
		} else {
			ss = slices.Insert(ss, i, s)
		}
	}
	for len(ss) > claimPeriodsMax {
		smallest := slices.MinFunc(ss[:len(ss)-1], func(a, b periodShare) int { return cmp.Compare(a.Dollars, b.Dollars) })
		i := slices.Index(ss, smallest)
		ss[i+1].DollarClaim = ss[i+1].plus(smallest.DollarClaim)
		ss = slices.Delete(ss, i, i+1)
	}
	return ss
}

func (ss periodShares) minus(taken periodShares) (left periodShares) {
	for _, s := range ss {
		if i, found := slices.BinarySearchFunc(taken, s, comparePeriods); found {
			s.DollarClaim = s.minus(taken[i].DollarClaim)
		}
		if !s.isEmpty() {
			left = append(left, s)
		}
	}
	return left
}

// scaledTo divides a total among the periods, in proportion to their shares.
func (ss periodShares) scaledTo(total DollarClaim) (scaled periodShares) {
	whole := ss.sum()
	for _, s := range ss {
		part := DollarClaim{
			Amount:  scale(total.Amount, s.Amount, max(1, whole.Amount)),
			Dollars: scale(total.Dollars, s.Dollars, max(1, whole.Dollars)),
		}
		total = total.minus(part)
		whole = whole.minus(s.DollarClaim)
		if !part.isEmpty() {
			scaled = append(scaled, periodShare{DollarClaim: part, period: s.period})
		}
	}
	return scaled
}

// holdShares keeps a hold's periodShares behind a pointer, because programs compare holds with ==.
type holdShares struct{ list *periodShares }

func (ss periodShares) forHold() holdShares {
	if len(ss) == 0 {
		return holdShares{}
	}
	return holdShares{&ss}
}

func (h *holdShares) get() periodShares {
	if h.list == nil {
		return nil
	}
	return *h.list
}

// Fields implements Lister.
func (h *holdShares) Fields(f *Fields) {
	list := []periodShare(h.get())
	List(f, "shares", &list)
	if f.In != nil {
		*h = periodShares(list).forHold()
	}
}
