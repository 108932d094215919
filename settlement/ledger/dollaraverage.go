package ledger

// claimRounding is how far a claim's USD may be off because each correction and fine rounds up.
const claimRounding NUSD = 100

// claimPool is a claim from which a correction or a fine is about to take a part.
type claimPool struct {
	free  DollarClaim // the part over which payouts average
	held  DollarClaim // the rest
	taken DollarClaim
}

// oversoldJoule returns how much less JOULE earlier sales would have taken after the deduction. It is negative if
// they would have taken more.
func (p claimPool) oversoldJoule(sold DollarClaim) NJ {
	if p.taken.Dollars <= claimRounding {
		return 0
	}
	var returned NJ
	if p.taken.Dollars < p.free.Dollars {
		returned = p.oversoldIfDollarsRemain(sold)
	} else {
		returned = p.oversoldIfNoneRemain()
	}
	isRoundingError := max(returned, -returned) <= p.taken.jouleOf(claimRounding)
	if isRoundingError && p.taken.Amount <= p.free.plus(p.held).Amount {
		return 0
	}
	return returned
}

// oversoldIfDollarsRemain is for a deduction that leaves some free USD. Those USD get the average exchange rate
// of all that the deduction leaves, sold or not.
//
// That average can include earnings that came after the sales. So the result is kept between 0, which is right
// if nothing of the deduction was sold, and what is right if all of it was.
func (p claimPool) oversoldIfDollarsRemain(sold DollarClaim) NJ {
	remaining := p.free.Dollars - p.taken.Dollars
	lacking := p.taken.Amount - p.free.Amount
	atAverage := lacking + p.free.plus(sold).minus(p.taken).jouleOf(remaining)
	ifAllSold := lacking + p.free.jouleOf(remaining)
	return max(min(0, ifAllSold), min(atAverage, max(0, ifAllSold)))
}

// oversoldIfNoneRemain is for a deduction that takes all free USD, and then held USD. The claim gives up the
// JOULE of those USD. If it has too few USD, the supplier was overpaid, and its other JOULE must cover the rest.
func (p claimPool) oversoldIfNoneRemain() NJ {
	available := p.free.Dollars + p.held.Dollars
	if available == 0 {
		return 0
	}
	covered := p.taken.Amount
	if available < p.taken.Dollars-claimRounding {
		covered = p.taken.jouleOf(available)
	}
	return covered - p.free.Amount - p.held.jouleOf(p.taken.Dollars-p.free.Dollars)
}

// overpaidDollars returns how much less USD earlier payouts in JOULE would have taken after the deduction.
// A payout in JOULE is a sale with the currencies exchanged.
func (p claimPool) overpaidDollars(paidOut DollarClaim) NUSD {
	exchange := func(c DollarClaim) DollarClaim { return DollarClaim{Amount: NJ(c.Dollars), Dollars: NUSD(c.Amount)} }
	exchanged := claimPool{free: exchange(p.free), held: exchange(p.held), taken: exchange(p.taken)}
	return NUSD(exchanged.oversoldJoule(exchange(paidOut)))
}
