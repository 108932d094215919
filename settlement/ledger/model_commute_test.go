package ledger_test

import (
	"cmp"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/settlement/ledger"
)

// trader is a seller with a customer for each lease. Its events may be refused.
type trader struct {
	*seller
	rate        ledger.NUSD
	fines       map[int]ledger.FineID       // by story
	withdrawals map[int]ledger.WithdrawalID // by story
	refusals    map[int]bool                // by story
	waits       int                         // how many of the refusals said to try again
	wallMs      map[ledger.LeaseID]uint64
}

const tradersStake = 100_000

func newTrader(t fataler) *trader { return newTraderAt(t, ledger.RevisionLast) }

func newTraderAt(t fataler, revision ledger.Revision) *trader {
	s := &trader{seller: &seller{bench: newBench(t, ledger.USD, ledger.Prices{Base: 60 * usd})}, wallMs: map[ledger.LeaseID]uint64{},
		fines: map[int]ledger.FineID{}, withdrawals: map[int]ledger.WithdrawalID{}, refusals: map[int]bool{}}
	s.must(revision.Command())
	s.must(&ledger.Mint{Amount: 1_000_000 * joule, Ref: "m"})
	s.must(&ledger.SetPolicy{FeePPM: 20_000, SliceMs: 60_000})
	s.must(&ledger.SetDollarPayouts{On: true})
	s.setAppeal(7 * day)
	return s
}

func (s *trader) setAppeal(ms uint64) {
	s.must(&ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: ms, RepeatMs: day, DayCapPPM: 1_000_000,
		Rules: []ledger.FineRule{{Reason: ledger.FineBreach, SharePPM: 10, RepeatPPM: 1_000_000}}}})
}

// claimEvent is one step of a story. Its kind is one of these:
//
//	L  a lease earns 49 USD         X  the exchange rate changes
//	J  a payout in JOULE            S  a sale
//	j  a request in JOULE           s  a request in USD
//	P  a recorded payout in JOULE   Q  a recorded sale
//	Y  the request is paid          N  the request is cancelled
//	H  a chargeback's hold          U  the hold's release
//	R  a report                     C  a correction
//	E  a report's fine in escrow    F  the same, but final after a few events
//	e  another fine in escrow       f  the same, but final after a few events
//	V  a void, or a report's rejection
//	G  a correction in the supplier's favour
type claimEvent struct {
	kind   rune
	story  int
	lease  int
	amount int64
	rate   ledger.NUSD // 0: as it is
}

func (e claimEvent) String() string {
	return fmt.Sprintf("%c(story %d, lease %d, %d at %d)", e.kind, e.story, e.lease, e.amount/joule, e.rate)
}

func (s *trader) try(e claimEvent, cmd ledger.Command) uint64 {
	res := s.apply(cmd)
	if res.Code != ledger.CodeOK {
		s.refusals[e.story] = true
	}
	if isWait(res) {
		s.waits++
	}
	return res.ID
}

func (s *trader) play(e claimEvent) {
	s.now += 1000
	s.must(&ledger.Tick{})
	s.rate = cmp.Or(e.rate, s.rate)
	s.must(&ledger.SetRate{NUSDPerJoule: s.rate})
	customer := fmt.Sprint("c", e.lease)
	switch e.kind {
	case 'L':
		s.earnFrom(fmt.Sprint("c", len(s.leases)))
	case 'C':
		s.try(e, s.correction(s.leases[e.lease], e.amount))
	case 'G':
		s.must(&ledger.Correct{Lease: s.leases[e.lease], Entry: s.l.EntryCount(), Operator: "ann", Why: "w",
			Legs: []ledger.CorrectionLeg{{From: ledger.PartyTreasury, To: ledger.PartySupplier, Currency: ledger.JOULE, Amount: e.amount}}})
	case 'H':
		s.must(&ledger.ReversePayment{Customer: customer, Amount: 50 * usd, Ref: "dispute " + customer,
			Deposits: []ledger.ReversedDeposit{{Ref: customer, Amount: 50 * usd}}, Operator: "till", Why: "w"})
	case 'U':
		s.apply(&ledger.RestrictPayouts{Customer: customer, Ref: ledger.EarningsRefPrefix + "west-dc"}) // a correction may have ended it
	case 'R':
		s.fines[e.story] = ledger.FineID(s.must(&ledger.ReportLease{Lease: s.leases[e.lease], Customer: customer, Why: "w"}).ID)
	case 'E', 'F', 'e', 'f':
		s.playFine(e)
	case 'V':
		s.must(&ledger.VoidFine{Fine: s.fines[e.story], Operator: "ann", Why: "w"})
		delete(s.refusals, e.story)
	default:
		s.playPayout(e)
	}
}

func (s *trader) earnFrom(customer string) {
	s.must(&ledger.CreateCustomer{Name: customer, Namespace: customer, PayIn: ledger.USD})
	s.must(&ledger.BookOnce{Command: &ledger.Deposit{Customer: customer, Currency: ledger.USD, Amount: 50 * usd, Ref: customer}})
	id := s.open(customer, func(c *ledger.OpenLease) { c.Namespace = customer })
	s.now += 50 * 60_000
	s.must(&ledger.UsageBatch{Host: 1, Records: []ledger.Record{s.record(id, ledger.Totals{WallMs: 50 * 60_000}, true)}})
	s.leases = append(s.leases, id)
}

func (s *trader) playFine(e claimEvent) {
	if e.kind == 'E' || e.kind == 'F' {
		s.must(s.upholding(s.fines[e.story], "ann"))
	} else {
		s.must(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: ledger.NJ(e.amount * 100_000), UnbondMs: 21 * day}})
		breach := ledger.FineCase{Supplier: "west-dc", Reason: ledger.FineBreach, Evidence: []ledger.Evidence{{Entry: s.l.EntryCount()}}}
		s.fines[e.story] = ledger.FineID(s.must(&ledger.ProposeFine{FineCase: breach, Operator: "ann", Why: "w"}).ID)
	}
	if e.kind == 'F' || e.kind == 'f' {
		s.setAppeal(2500)
	}
	s.try(e, &ledger.ApproveFine{Fine: s.fines[e.story], Operator: "bob"})
	s.setAppeal(7 * day)
	s.must(&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{UnbondMs: 21 * day}})
}

func (s *trader) playPayout(e claimEvent) {
	request := earningsRequest(e.amount)
	if strings.ContainsRune("SsQ", e.kind) {
		request = dollarRequest(e.amount)
	}
	switch e.kind {
	case 'P', 'Q':
		s.try(e, &ledger.Withdraw{Party: request.Party, Name: request.Name, Currency: request.Currency, Amount: e.amount, Ref: "out"})
	case 'J', 'S', 'j', 's':
		s.withdrawals[e.story] = ledger.WithdrawalID(s.try(e, request))
	case 'N':
		s.try(e, &ledger.CancelWithdrawal{Withdrawal: s.withdrawals[e.story]})
		delete(s.refusals, e.story)
	}
	if strings.ContainsRune("JSY", e.kind) {
		s.try(e, &ledger.ConfirmWithdrawal{Withdrawal: s.withdrawals[e.story], Ref: "out"})
	}
}

// trade buys a stake, plays events, each after a restore, and waits until the fines are final.
func trade(t fataler, events []claimEvent) *trader { return tradeAt(t, ledger.RevisionLast, events) }

func tradeAt(t fataler, revision ledger.Revision, events []claimEvent) *trader {
	s := newTraderAt(t, revision)
	s.stakeBought(tradersStake)
	for _, e := range events {
		s.play(e)
		s.l = throughSnapshot(t, s.l)
	}
	s.wait(8)
	return s
}

// payWhatIsDue moves the JOULE that can stay due after a fine has emptied the balance, or after a correction
// in the supplier's favour. Any void does that.
func (s *trader) payWhatIsDue() {
	s.must(&ledger.Unbond{Supplier: "west-dc", Amount: tradersStake / 2 * joule})
	s.wait(22)
	s.play(claimEvent{kind: 'e', story: -1, amount: 1})
	s.play(claimEvent{kind: 'V', story: -1})
}

// wealth is what the order of events may not change.
type wealth struct{ claimUSD, supplierJoule, treasuryUSD, treasuryJoule int64 }

func (s *trader) wealth() wealth {
	return wealth{
		claimUSD:      int64(s.l.DollarClaim(1).Dollars),
		supplierJoule: s.joules() + s.balance("stake/west-dc", ledger.JOULE) - tradersStake*joule,
		treasuryUSD:   s.balance("treasury", ledger.USD),
		treasuryJoule: s.balance("treasury", ledger.JOULE),
	}
}

func (w wealth) isNear(v wealth) bool {
	near := func(a, b, tolerance int64) bool { return max(a-b, b-a) <= tolerance }
	return near(w.claimUSD, v.claimUSD, 1000) && near(w.supplierJoule, v.supplierJoule, 100_000) &&
		w.treasuryUSD == v.treasuryUSD && near(w.treasuryJoule, v.treasuryJoule, 100_000)
}

func jouleAt(rate ledger.NUSD, dollars int64) int64 { return dollars * usd / int64(rate) * joule }

// claimStory is some steps that keep their order. They come after the earnings of the lease that stage names.
type claimStory struct {
	claimEvent
	steps string
	stage int
}

var tradedRates = rapid.SampledFrom([]ledger.NUSD{lowRate, 40_000_000, 50_000_000, highRate})

func drawStories(t *rapid.T, rates []ledger.NUSD) (stories []claimStory) {
	add := func(steps string, lease int, amount int64) {
		e := claimEvent{story: len(stories), lease: lease, amount: amount, rate: tradedRates.Draw(t, "rate")}
		stories = append(stories, claimStory{claimEvent: e, steps: steps, stage: rapid.IntRange(lease, len(rates)-1).Draw(t, "stage")})
	}
	for lease, rate := range rates {
		fate := rapid.SampledFrom([]string{"C", "RF", "", "RV", "REV", "C RV", "HU", "HU C", "HU RF", "HU REV"}).Draw(t, "fate")
		for steps := range strings.FieldsSeq(fate) {
			add(steps, lease, jouleAt(rate, 49)/rapid.SampledFrom([]int64{1, 2, 10}).Draw(t, "divisor"))
		}
	}
	for _, steps := range rapid.SliceOfN(rapid.SampledFrom(strings.Fields("J S f eV sY jY sN jN P Q X")), 2, 7).Draw(t, "others") {
		amount := rapid.SampledFrom([]int64{10, 1, 4, 20, 45}).Draw(t, "amount") * usd
		if !strings.ContainsAny(steps, "SsQ") {
			amount *= 20
		}
		add(steps, rapid.IntRange(0, len(rates)-1).Draw(t, "earliest"), amount)
	}
	// The manual lists the limit: while a fine has JOULE without a claim in escrow, payouts take from the claim.
	voidsFine := slices.ContainsFunc(stories, func(s claimStory) bool { return strings.ContainsAny(s.steps, "Ee") })
	if !voidsFine && rapid.Bool().Draw(t, "grant") {
		add("G", rapid.IntRange(0, len(rates)-1).Draw(t, "lease"), rapid.SampledFrom([]int64{50, 500, 2000}).Draw(t, "amount")*joule)
	}
	return stories
}

// drawOrder interleaves the stories and the earnings. A payout, or a fine without a lease, takes from what was earned
// before it, so it stays between the same two earnings. With passEarnings, all other stories may come at any time,
// and so may the payment of a request.
func drawOrder(t *rapid.T, rates []ledger.NUSD, stories []claimStory, passEarnings bool) (events []claimEvent) {
	// The manual lists the limit: granted JOULE goes to the payout that is paid first.
	paysLate := passEarnings && !slices.ContainsFunc(stories, func(s claimStory) bool { return s.steps == "G" })
	stages := make([][][]func(), len(rates))
	for _, story := range stories {
		moves := passEarnings && !strings.ContainsAny(story.steps, "JSYPQf")
		stage := story.stage
		if moves {
			stage = story.lease
		}
		steps := make([][]func(), len(rates))
		for _, kind := range story.steps {
			if moves || paysLate && kind == 'Y' {
				stage = rapid.IntRange(stage, len(rates)-1).Draw(t, "stage")
			}
			e := story.claimEvent
			e.kind = kind
			steps[stage] = append(steps[stage], func() { events = append(events, e) })
		}
		for i := range stages {
			stages[i] = append(stages[i], steps[i])
		}
	}
	for lease, rate := range rates {
		events = append(events, claimEvent{kind: 'L', lease: lease, rate: rate})
		interleave(t, stages[lease])
	}
	return events
}

// exactStage sums what follows one lease's earnings. It knows no order, and no story that was undone.
type exactStage struct{ joule, dollars, granted, paidJoule, paidDollars int64 }

func exactStages(rates []ledger.NUSD, stories []claimStory, refusals map[int]bool) []exactStage {
	stages := make([]exactStage, len(rates))
	add := func(stage int, amount int64, rate ledger.NUSD) {
		stages[stage].joule += amount
		stages[stage].dollars += amount / (usd / int64(rate))
	}
	for lease, rate := range rates {
		add(lease, jouleAt(rate, 49), rate)
	}
	for _, s := range stories {
		if refusals[s.story] {
			continue
		}
		switch s.steps {
		case "C":
			add(s.lease, -s.amount, rates[s.lease])
		case "G":
			stages[s.lease].granted += s.amount
		case "RF":
			add(s.lease, -jouleAt(rates[s.lease], 49), rates[s.lease])
			add(s.lease, -jouleAt(s.rate, 1), s.rate)
		case "f":
			add(s.stage, -s.amount, s.rate)
		case "J", "jY", "P":
			stages[s.stage].paidJoule += s.amount
		case "S", "sY", "Q":
			stages[s.stage].paidDollars += s.amount
		}
	}
	return stages
}

// exactWealth follows the manual with fractions. ok is false if payouts and fines ever exceed the earnings.
func exactWealth(rates []ledger.NUSD, stages []exactStage) (nj, nusd int64, ok bool) {
	whole := func(n int64) *big.Rat { return big.NewRat(n, 1) }
	times := func(a, b *big.Rat) *big.Rat { return new(big.Rat).Mul(a, b) }
	less := func(a, b *big.Rat) *big.Rat { return new(big.Rat).Sub(a, b) }
	least := func(all ...*big.Rat) *big.Rat { return slices.MinFunc(all, (*big.Rat).Cmp) }
	owned, claimed, dollars := whole(0), whole(0), whole(0)
	var granted int64 // payouts take this JOULE first, and then leave the claim alone
	for i, stage := range stages {
		granted += stage.granted
		fromGranted := min(granted, stage.paidJoule)
		granted -= fromGranted
		stage.paidJoule -= fromGranted
		owned = less(owned, whole(-stage.joule))
		claimed = less(claimed, whole(-stage.joule))
		dollars = less(dollars, whole(-stage.dollars))
		if stage.paidJoule > 0 || stage.paidDollars > 0 {
			if claimed.Sign() <= 0 || dollars.Sign() <= 0 {
				return 0, 0, false
			}
			claimed = least(claimed, times(dollars, big.NewRat(11*usd/10, int64(slices.Min(rates[:i+1])))))
			average := new(big.Rat).Quo(dollars, claimed)
			owned = less(owned, whole(stage.paidJoule))
			unpaid := least(claimed, owned)
			price := least(average, big.NewRat(int64(slices.Max(rates[:i+1])), usd))
			dollars = less(less(dollars, times(less(claimed, unpaid), price)), whole(stage.paidDollars))
			if unpaid.Sign() < 0 {
				return 0, 0, false
			}
			sold := least(unpaid, new(big.Rat).Quo(whole(stage.paidDollars), average))
			claimed = less(unpaid, sold)
			owned = less(owned, sold)
		}
		if claimed.Sign() < 0 || dollars.Sign() < 0 {
			return 0, 0, false
		}
	}
	floor := func(r *big.Rat) int64 { return new(big.Int).Quo(r.Num(), r.Denom()).Int64() }
	return floor(owned) + granted, floor(dollars), true
}

func TestM20_AllEventsCommute(t *testing.T) {
	counts := map[string]int{}
	rapid.Check(t, func(t *rapid.T) {
		rates := rapid.SliceOfN(tradedRates, 2, 5).Draw(t, "rates")
		stories := drawStories(t, rates)
		passEarnings := rapid.Bool().Draw(t, "pass earnings")
		var runs [2]*trader
		var isSolvent bool
		isGranted := slices.ContainsFunc(stories, func(s claimStory) bool { return s.steps == "G" })
		for i := range runs {
			events := drawOrder(t, rates, stories, passEarnings)
			runs[i] = trade(t, events)
			if isGranted || runs[i].balance("stake/west-dc", ledger.JOULE) < tradersStake*joule {
				runs[i].payWhatIsDue()
			}
			got := runs[i].wealth()
			t.Logf("played %v, refused %v", events, runs[i].refusals)
			want := got
			want.supplierJoule, want.claimUSD, isSolvent = exactWealth(rates, exactStages(rates, stories, runs[i].refusals))
			if isSolvent && !got.isNear(want) {
				t.Fatalf("got %+v, but the model has %+v", got, want)
			}
		}
		switch {
		case !maps.Equal(runs[0].refusals, runs[1].refusals):
			counts["the orders accept different events"]++
		case !isSolvent && passEarnings: // the stake pays a fine before the next earnings, and those pay it afterwards
			counts["overpaid, and events pass earnings"]++
		case !isSolvent && isGranted: // the same, for JOULE from a correction
			counts["overpaid, and corrected in the supplier's favour"]++
		case !runs[0].wealth().isNear(runs[1].wealth()):
			t.Fatalf("one order gives %+v, and the other %+v", runs[0].wealth(), runs[1].wealth())
		default:
			counts[fmt.Sprint("equal, solvent: ", isSolvent)]++
		}
	})
	t.Log(counts)
}

// The supplier has no stake, and takes all that it may while one lease is held.
func TestM18_PayoutsDuringAHoldLeaveEnoughForItsCorrection(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rates := rapid.SliceOfN(tradedRates, 2, 4).Draw(t, "rates")
		held := rapid.IntRange(0, len(rates)-1).Draw(t, "held")
		s := newTrader(t)
		for lease, rate := range rates {
			s.play(claimEvent{kind: 'L', lease: lease, rate: rate})
			s.play(rapid.SampledFrom(parseTrade("X500 J100 j100 S10 s10")).Draw(t, "payout"))
		}
		s.play(claimEvent{kind: 'H', lease: held})
		for _, divisor := range []int64{2, 1, 1} {
			if rapid.Bool().Draw(t, "in USD") {
				s.sell(int64(s.l.PayableDollars(s.now, 1)) / divisor)
			} else if amount := int64(s.l.Payable(s.now, 1)) / divisor; amount > 0 {
				s.payOut(earningsRequest(amount))
			}
		}
		correction := s.correction(s.leases[held], jouleAt(rates[held], 49))
		res := s.apply(correction)
		if isWait(res) {
			for id := range s.l.WithdrawalCount() {
				s.apply(&ledger.ConfirmWithdrawal{Withdrawal: id + 1, Ref: "out"})
			}
			res = s.apply(correction)
		}
		if res.Code != ledger.CodeOK {
			t.Fatalf("the correction is refused: %s", res.Msg)
		}
	})
}

func TestM18_PayoutsDuringSeveralHoldsLeaveEnoughForEachCorrection(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		rates := rapid.SliceOfN(tradedRates, 3, 6).Draw(t, "rates")
		s := newTrader(t)
		var held []int
		for lease, rate := range rates {
			s.play(claimEvent{kind: 'L', lease: lease, rate: rate})
			if rapid.Bool().Draw(t, "held") {
				s.play(claimEvent{kind: 'H', lease: lease})
				held = append(held, lease)
			}
			if amount := int64(s.l.Payable(s.now, 1)) * rapid.Int64Range(0, 3).Draw(t, "thirds in JOULE") / 3; amount > 0 {
				s.payOut(earningsRequest(amount))
			}
			s.sell(int64(s.l.PayableDollars(s.now, 1)) * rapid.Int64Range(0, 2).Draw(t, "halves in USD") / 2)
		}
		for _, lease := range rapid.Permutation(held).Draw(t, "order") {
			s.must(s.correction(s.leases[lease], jouleAt(rates[lease], 49)))
		}
	})
}
