package ledger

// averageRatesMax bounds how many rates an average looks back over.
const averageRatesMax = 4096

// override is an operator's word for a rate (see OverrideRate).
type override struct {
	rate  RateID // 0: none
	until Time
}

// SetRate sets the price of one JOULE by an operator's own word: it is in force
// at once and until the next rate, however old it gets. What a feed found is
// proposed with ProposeRate instead. Result.ID is the rate's id.
type SetRate struct{ NUSDPerJoule NUSD }

func (*SetRate) Kind() CommandKind { return KindSetRate }

func (c *SetRate) Fields(f *Fields) { Num(f, "nusd_per_joule", &c.NUSDPerJoule) }

// ProposeRate is a price of a JOULE that a feed found. It enters the history
// at once, and is in force unless the guard finds it doubtful (rule M6).
// Result.ID is the rate's id.
type ProposeRate struct{ NUSDPerJoule NUSD }

func (*ProposeRate) Kind() CommandKind { return KindProposeRate }

func (c *ProposeRate) Fields(f *Fields) { Num(f, "nusd_per_joule", &c.NUSDPerJoule) }

// OverrideRate is an operator's word that conversion may go on at the newest
// rate, stale or doubtful as it is, for a time. A newer rate ends it.
type OverrideRate struct {
	Rate     RateID // the newest; another one is refused
	ForMs    uint64 // 1 to WindowMsMax
	Operator string
	Why      string
}

func (*OverrideRate) Kind() CommandKind { return KindOverrideRate }

func (c *OverrideRate) Fields(f *Fields) {
	Num(f, "rate", &c.Rate)
	Num(f, "for_ms", &c.ForMs)
	f.Text("operator", &c.Operator)
	f.Text("why", &c.Why)
}

// SetRateGuard sets when a proposed rate may not convert (rule M6). Rates that
// an operator sets by hand are not judged.
type SetRateGuard struct{ RateGuard }

func (*SetRateGuard) Kind() CommandKind { return KindSetRateGuard }

// RateGuard are the bounds of rule M6 on proposed rates.
type RateGuard struct {
	MaxAgeMs     uint64 // an older one is stale; 0: none ever is
	DeviationPPM uint32 // one further from the average is doubtful; 0: none ever is
	WindowMs     uint64 // the average is over this time before the rate, each rate weighed by how long it was the newest
}

func (g *RateGuard) Fields(f *Fields) {
	Num(f, "max_age_ms", &g.MaxAgeMs)
	Num(f, "deviation_ppm", &g.DeviationPPM)
	Num(f, "window_ms", &g.WindowMs)
}

// RateSet records a new rate set by hand.
type RateSet struct {
	ID           RateID
	NUSDPerJoule NUSD
}

func (*RateSet) Kind() EntryKind { return EntryRate }

func (r *RateSet) Fields(f *Fields) {
	Num(f, "id", &r.ID)
	Num(f, "nusd_per_joule", &r.NUSDPerJoule)
}

// RateProposed records what a feed proposed, and what the guard made of it
// (rule M6).
type RateProposed struct {
	ID           RateID
	NUSDPerJoule NUSD
	Average      NUSD // that it was compared with; 0: there was none
	Doubtful     bool // too far from it: not in force
}

func (*RateProposed) Kind() EntryKind { return EntryRateProposed }

func (r *RateProposed) Fields(f *Fields) {
	Num(f, "id", &r.ID)
	Num(f, "nusd_per_joule", &r.NUSDPerJoule)
	Num(f, "average", &r.Average)
	f.Bool("doubtful", &r.Doubtful)
}

// RateOverridden records an operator's word for a rate.
type RateOverridden struct {
	Rate          RateID
	Until         Time
	Operator, Why string
}

func (*RateOverridden) Kind() EntryKind { return EntryRateOverridden }

func (r *RateOverridden) Fields(f *Fields) {
	Num(f, "rate", &r.Rate)
	Num(f, "until", &r.Until)
	f.Text("operator", &r.Operator)
	f.Text("why", &r.Why)
}

// ConversionChanged says that conversion pauses, or goes on at a rate: what
// accrued meanwhile converts at it (rule M6).
type ConversionChanged struct {
	Paused PauseReason // PauseNone: goes on
	Rate   RateID      // the newest
}

func (*ConversionChanged) Kind() EntryKind { return EntryConversion }

func (c *ConversionChanged) Fields(f *Fields) {
	Num(f, "paused", &c.Paused)
	Num(f, "rate", &c.Rate)
}

// PauseReason is why nothing converts. Replicated numbers.
type PauseReason uint8

// The reasons for a pause. That the treasury is short of JOULE is none: that
// is found lease by lease.
const (
	PauseNone     PauseReason = 0
	PauseStale    PauseReason = 1
	PauseDoubtful PauseReason = 2
)

// RateGuardSet records new bounds on proposed rates.
type RateGuardSet struct{ RateGuard }

func (*RateGuardSet) Kind() EntryKind { return EntryRateGuard }

func (l *Ledger) setRate(c *SetRate) Result {
	var ck check
	ck.amount("nusd_per_joule", int64(c.NUSDPerJoule))
	if res, ok := ck.result(); !ok {
		return res
	}
	return l.addRate(Rate{NUSDPerJoule: c.NUSDPerJoule})
}

func (l *Ledger) proposeRate(c *ProposeRate) Result {
	var ck check
	ck.amount("nusd_per_joule", int64(c.NUSDPerJoule))
	if res, ok := ck.result(); !ok {
		return res
	}
	rate := Rate{NUSDPerJoule: c.NUSDPerJoule, Proposed: true}
	if guard := &l.policy.Guard; guard.DeviationPPM > 0 {
		rate.Average = l.averageRate(guard.WindowMs)
		rate.Doubtful = rate.Average > 0 && apart(rate.NUSDPerJoule, rate.Average, guard.DeviationPPM)
	}
	return l.addRate(rate)
}

func (l *Ledger) addRate(rate Rate) Result {
	rate.ID, rate.Set = l.RateCount()+1, l.now
	l.rates = append(l.rates, rate)
	if rate.Proposed {
		l.note(&RateProposed{ID: rate.ID, NUSDPerJoule: rate.NUSDPerJoule, Average: rate.Average, Doubtful: rate.Doubtful})
	} else {
		l.note(&RateSet{ID: rate.ID, NUSDPerJoule: rate.NUSDPerJoule})
	}
	l.override = override{}
	l.judgeRate()
	l.convertPending()
	return Result{ID: uint64(rate.ID)}
}

// averageRate is the average of the rates over the time before now, each
// weighed by how long it was the newest, rounded down; 0 if there was none.
func (l *Ledger) averageRate(windowMs uint64) NUSD {
	return l.averageOf(windowMs, func(*Rate) bool { return true })
}

// IsBackFromDoubt says whether the newest rate is doubtful only because others
// before it were: it is near the average of those that were in order. That is so
// after a feed was wrong for a moment.
func (l *Ledger) IsBackFromDoubt() bool {
	newest, ok := l.NewestRate()
	guard := &l.policy.Guard
	if !ok || !newest.Doubtful || guard.DeviationPPM == 0 {
		return false
	}
	average := l.averageOf(guard.WindowMs, func(r *Rate) bool { return !r.Doubtful })
	return average > 0 && !apart(newest.NUSDPerJoule, average, guard.DeviationPPM)
}

// averageOf is the average of the rates that count.
//
// No intermediate overflows: a rate is below 2⁶³ and the weights sum up to less
// than 2³⁵ (WindowMsMax).
func (l *Ledger) averageOf(windowMs uint64, counts func(*Rate) bool) NUSD {
	var sum u128
	var all uint64
	from, end := max(0, l.now-Time(windowMs)), l.now
	for i := len(l.rates) - 1; i >= 0 && i >= len(l.rates)-averageRatesMax && end > from; i-- {
		begin := max(l.rates[i].Set, from)
		weight := uint64(end - begin)
		end = begin
		if counts(&l.rates[i]) {
			sum = sum.addMul(uint64(l.rates[i].NUSDPerJoule), weight)
			all += weight
		}
	}
	average, _, _ := sum.div(all)
	return NUSD(average)
}

// apart says whether v is further than ppm millionths of from away from it.
func apart(v, from NUSD, ppm uint32) bool {
	diff := uint64(v - from)
	if v < from {
		diff = uint64(from - v)
	}
	a, b := u128{}.addMul(diff, 1_000_000), u128{}.addMul(uint64(from), uint64(ppm))
	return a.hi > b.hi || a.hi == b.hi && a.lo > b.lo
}

// judgeRate decides whether the newest rate may convert now (rule M6), and
// says so in the journal when that changes.
func (l *Ledger) judgeRate() {
	if len(l.rates) == 0 {
		return
	}
	newest := &l.rates[len(l.rates)-1]
	why := PauseNone
	if newest.Proposed {
		if l.override.rate != 0 && l.now >= l.override.until {
			l.override = override{}
		}
		switch {
		case l.override.rate != 0:
		case newest.Doubtful:
			why = PauseDoubtful
		case l.now > l.staleAfter(newest):
			why = PauseStale
		}
	}
	if why == PauseNone {
		l.inForce = newest.ID
	}
	if why == l.pause {
		return
	}
	l.pause, l.pauseSince = why, l.now
	l.note(&ConversionChanged{Paused: why, Rate: newest.ID})
	if why == PauseNone {
		l.convertNext = 1
	}
}

// staleAfter is the last moment at which a proposed rate may convert.
func (l *Ledger) staleAfter(r *Rate) Time {
	if l.policy.Guard.MaxAgeMs == 0 {
		return timeMax
	}
	return later(r.Set, l.policy.Guard.MaxAgeMs)
}

// rateDue is when judgeRate may change its mind by the mere passing of time.
func (l *Ledger) rateDue() (Time, bool) {
	if len(l.rates) == 0 || l.pause != PauseNone {
		return 0, false
	}
	newest := &l.rates[len(l.rates)-1]
	switch {
	case !newest.Proposed:
		return 0, false
	case l.override.rate != 0:
		return l.override.until, true
	}
	after := l.staleAfter(newest)
	return after + 1, after < timeMax
}

func (l *Ledger) overrideRate(c *OverrideRate) Result {
	var ck check
	ck.within("for_ms", c.ForMs, 1, WindowMsMax)
	ck.name("operator", c.Operator)
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	newest := l.RateCount()
	switch {
	case c.Rate == 0 || c.Rate > newest:
		return refuse(CodeNotFound, "rate %d not found", c.Rate)
	case c.Rate != newest:
		return refuse(CodeClosed, "rate %d is not the newest, that is rate %d", c.Rate, newest)
	case !l.rateAt(newest).Proposed:
		return refuse(CodeInvalid, "rate %d was set by hand: nothing is held against it", c.Rate)
	}
	l.override = override{rate: c.Rate, until: later(l.now, c.ForMs)}
	l.note(&RateOverridden{Rate: c.Rate, Until: l.override.until, Operator: c.Operator, Why: c.Why})
	l.judgeRate()
	l.convertPending()
	return Result{}
}

func (l *Ledger) setRateGuard(c *SetRateGuard) Result {
	if res, ok := c.RateGuard.validate(); !ok {
		return res
	}
	l.policy.Guard = c.RateGuard
	l.note(&RateGuardSet{RateGuard: c.RateGuard})
	l.judgeRate()
	l.convertPending()
	return Result{}
}

func (g *RateGuard) validate() (Result, bool) {
	var ck check
	ck.within("max_age_ms", g.MaxAgeMs, 0, WindowMsMax)
	ck.within("deviation_ppm", uint64(g.DeviationPPM), 0, 1_000_000)
	ck.within("window_ms", g.WindowMs, 1, WindowMsMax)
	return ck.result()
}

// RateState returns what may convert; false if no rate was ever set.
func (l *Ledger) RateState() (RateState, bool) {
	newest, ok := l.NewestRate()
	inForce, _ := l.Rate()
	return RateState{Newest: newest, InForce: inForce, Paused: l.pause, Since: l.pauseSince, OverrideUntil: l.override.until,
		Accrued: NUSD(l.balance(accruedUSD)), Treasury: NJ(l.balance(treasuryJoule))}, ok
}

// NewestRate returns the last rate of the history, in force or doubtful.
func (l *Ledger) NewestRate() (Rate, bool) { return l.RateByID(l.RateCount()) }

// RateCount returns how many rates there have been; ids run from 1 to it.
func (l *Ledger) RateCount() RateID { return l.ratesForgotten() + RateID(len(l.rates)) }
