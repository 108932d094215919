package ledger

import "slices"

// RatesPerPage is how many rates are forgotten together.
const RatesPerPage = 256

// RatesForgotten repeats a page of rates. The journal has no index of rates, so the ledger keeps
// the number of this entry in their place.
type RatesForgotten struct{ Rates []Rate }

// Kind implements Fact.
func (*RatesForgotten) Kind() EntryKind { return EntryRatesForgotten }

// Fields implements Fact.
func (r *RatesForgotten) Fields(f *Fields) { List(f, "rates", &r.Rates) }

// EntryOfRate returns the RatesForgotten entry that has a rate; false if the rate isn't forgotten.
func (l *Ledger) EntryOfRate(id RateID) (uint64, bool) {
	if id == 0 || id > l.ratesForgotten() {
		return 0, false
	}
	return l.ratePages[(id-1)/RatesPerPage], true
}

func (l *Ledger) ratesForgotten() RateID { return RateID(len(l.ratePages) * RatesPerPage) }

// rateAt returns a rate that the ledger has.
func (l *Ledger) rateAt(id RateID) *Rate { return &l.rates[id-l.ratesForgotten()-1] }

// hasOldRates reports whether the first page is older than the leases that this round forgets, out of force, and
// beyond the reach of any average.
func (l *Ledger) hasOldRates() bool {
	if len(l.rates) < RatesPerPage+averageRatesMax {
		return false
	}
	next := &l.rates[RatesPerPage]
	return l.outlived(min(l.now, later(next.Set, 2*BriefKeyMs))) && next.ID <= l.inForce
}

func (l *Ledger) forgetRates() {
	for n := 0; n < forgetMax && l.hasOldRates(); n += RatesPerPage {
		page := slices.Clone(l.rates[:RatesPerPage])
		for _, rate := range page {
			if !rate.Proposed || rate.ID == 1 {
				l.forgetting.ManualRate = rate.NUSDPerJoule
			}
		}
		l.note(&RatesForgotten{Rates: page})
		l.ratePages = append(l.ratePages, l.entryCount)
		l.rates = l.rates[RatesPerPage:]
	}
	if !l.hasOldRates() {
		l.rates = slices.Clone(l.rates) // lets go of the old ones
	}
}
