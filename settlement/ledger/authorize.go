package ledger

import (
	"cmp"
	"math"
)

// sensitivity is what a command needs beside a role that may give it.
type sensitivity uint8

const (
	needsNothing   sensitivity = iota
	needsSignature             // of its giver, where the policy asks for signatures
	needsQuorum                // and as many operators as the policy asks for
)

// Authorize checks who gives an order and its signature, and reports whether it must wait for
// approval (rules O2, O3). It changes nothing. By is "" for a command without a name.
func (l *Ledger) Authorize(now Time, key string, o *Order) (waits bool, _ Result) {
	policy, needs := &l.controls.Approvals, l.sensitivityOf(o)
	signed, quorum := policy.Signed && needs >= needsSignature, policy.Quorum() > 1 && needs == needsQuorum
	if o.By == "" {
		switch {
		case signed:
			return false, refuse(CodeSignature, "this command must be signed, and nobody has")
		case policy.Quorum() > 1 && needs >= needsSignature:
			return false, refuse(CodeForbidden, "this command must name who gave it")
		}
		return false, Result{}
	}
	if res := l.checkGiver(now, o, needs); res.Code != CodeOK {
		return false, res
	}
	if res := l.checkOthersPayouts(now, o); res.Code != CodeOK {
		return false, res
	}
	if signed || o.Signed() {
		return quorum, l.checkSignature(now, key, o)
	}
	return quorum, Result{}
}

// checkGiver checks an order's name and role. The API checks them too, but a signature must
// not let a lying server pass a cashier or a customer off as an operator.
func (l *Ledger) checkGiver(now Time, o *Order, needs sensitivity) Result {
	p, known := l.Person(o.By)
	_, payment := l.paymentValue(Unwrap(o.Command))
	_, redirects := o.Command.(*SetPayoutAddress)
	switch named := operatorOf(Unwrap(o.Command)); {
	case p.Barred(now) != "":
		return refuse(CodeForbidden, "the access of %q is %s", o.By, p.Barred(now))
	case known && p.Role != o.Role:
		return refuse(CodeForbidden, "%q has the role %s in the ledger, not %s", o.By, p.Role, o.Role)
	case named != "" && named != o.By:
		return refuse(CodeForbidden, "operator: %q can't act as %s", o.By, quote(named))
	case l.payoutsHeld && redirects && o.Role != RoleOperator: // its token may have been revoked in the lost history
		return l.checkNotHeld()
	case o.Role == RoleCashier && l.failsOthersClaim(o):
		return refuse(CodeForbidden, "somebody else is paying this withdrawal: only they or an operator can give it back")
	case needs == needsNothing, o.Role == RoleOperator, o.Role == RoleCashier && payment, l.isSelfService(o):
		return Result{}
	}
	return refuse(CodeForbidden, "this order is not for %ss", o.Role)
}

// sensitivityOf classifies an order. A command that isn't listed needs a quorum, so a new
// one is safe until somebody decides otherwise.
func (l *Ledger) sensitivityOf(o *Order) sensitivity {
	cmd := Unwrap(o.Command)
	if l.isSelfService(o) {
		if l.controls.Approvals.Signed && l.ownerHasKey(o) {
			return needsSignature
		}
		return needsNothing
	}
	if value, ok := l.valueOf(cmd); ok {
		if value > l.controls.Approvals.Above && !l.confirmsOwnPayout(o) {
			return needsQuorum
		}
		return needsSignature
	}
	switch c := cmd.(type) {
	case *OpenLease, *CloseLease, *ProposeRate, *IssueFine, *NoteRecovery, *StartRecovery, *SuspendSlot, *ActivateSlot, *SizePool, *FreeSlot, *GrantOvertime, *SetMemo, *OpenPool:
		return needsNothing // the servers' own
	case *CreateCustomer, *CreateSupplier, *EnrollHost, *RetireHost, *SetOffer, *TopUpLease, *Bond, *Unbond, *AppealFine, *IssueInvoice, *CancelInvoice:
		return needsNothing // no money changes its owner
	case *CreateInvitation, *RevokeInvitation, *JoinHost:
		return needsNothing // as EnrollHost
	case *RequestDuePayout, *ClaimWithdrawal:
		return needsNothing // the owner has chosen amount and address
	case *AddReceiver, *RemoveReceiver, *CountTestMessage, *QueueMessage, *AckMessage, *ForgetCauses:
		return needsNothing // notifications move no money
	case *CreateSignInLink, *StartWebSession, *EndWebSessions:
		return needsNothing // a session's orders need the same signatures as its token's
	case *Approve, *RefuseOrder, *ProposeFine, *SuspendCustomer, *ResumeCustomer:
		return needsSignature
	case *ApproveFine:
		if l.ApprovedOrder(c) != 0 || c.Fine > l.FineCount() {
			return needsSignature
		}
	case *RevokeAccess: // quick for a leaked token, but no operator may remove the others
		if p, _ := l.Person(c.Name); p.Role != RoleOperator && p.Role != RoleAuditor {
			return needsSignature
		}
	case *OverrideRate: // the feed's, when a price has returned to where it was
		if o.By == "" && c.ForMs <= l.policy.Guard.WindowMs && l.IsBackFromDoubt() {
			return needsNothing
		}
	}
	return needsQuorum
}

// isSelfService reports whether a person decides on their own payouts, or replaces their own
// token and nothing else.
func (l *Ledger) isSelfService(o *Order) bool {
	if c, ok := o.Command.(*RotateAccess); ok {
		return o.By != "" && c.Name == o.By && !c.HasKey() && c.Expires == 0
	}
	party, name := l.payeeOf(o.Command)
	p, known := l.Person(o.By)
	return (o.Role == RoleCustomer && party == PartyCustomer || o.Role == RoleSupplier && party == PartySupplier) && (!known || p.Subject == name)
}

// payeeOf returns whose payout a command requests, directs or cancels; 0 for other commands.
func (l *Ledger) payeeOf(cmd Command) (Party, string) {
	switch c := cmd.(type) {
	case *RequestWithdrawal:
		return c.Party, c.Name
	case *SetPayoutAddress:
		return c.Party, c.Name
	case *CancelWithdrawal:
		w, _ := l.Withdrawal(c.Withdrawal)
		return l.Owner(w.Account)
	}
	return 0, ""
}

// ownerHasKey reports whether the owner in a self-service order was given an SSH key. A
// revoked key counts too, or one operator could lift the protection by revoking it.
func (l *Ledger) ownerHasKey(o *Order) bool {
	party, name := l.payeeOf(o.Command)
	for _, p := range l.people.rows.all() {
		if p.HasKey() && (p.Name == o.By || party != 0 && p.Role == o.Role && p.Subject == name) {
			return true
		}
	}
	return false
}

// valueOf returns the most that a command takes from somebody or creates; ok is false for
// commands that do neither.
func (l *Ledger) valueOf(cmd Command) (value NUSD, ok bool) {
	switch c := cmd.(type) {
	case *Mint:
		return l.inUSD(int64(c.Amount), JOULE), true
	case *RequestWithdrawal:
		return l.inUSD(c.Amount, c.Currency), true
	case *CancelWithdrawal:
		return l.paymentValue(&FailWithdrawal{Withdrawal: c.Withdrawal})
	case *Correct:
		for _, leg := range c.Legs {
			value = plus(value, l.inUSD(leg.Amount, leg.Currency))
		}
		return value, true
	case *CorrectDeposit:
		return l.inUSD(cmp.Or(c.Amount, c.Deposited), c.Currency), true
	case *WriteOff:
		if customer, ok := l.Customer(c.Customer); ok && c.Amount == 0 {
			return NUSD(l.debt(customer.ID)), true
		}
		return c.Amount, true
	case *SetCreditLine:
		customer, _ := l.Customer(c.Customer)
		return max(c.Limit, customer.CreditLine), true
	case *CloseCustomer:
		for _, cur := range []Currency{USD, JOULE} {
			left, _ := l.AccountByName("customer/"+c.Customer, cur)
			value = plus(value, l.inUSD(left.Balance, cur))
		}
		return value, true
	case *VoidFine:
		f, _ := l.Fine(c.Fine)
		return l.inUSD(int64(f.Plan.Taken()), JOULE), true
	}
	return l.paymentValue(cmd)
}

// paymentValue is valueOf for a cashier's commands, which book payments in and out.
func (l *Ledger) paymentValue(cmd Command) (value NUSD, ok bool) {
	var withdrawals []WithdrawalID
	switch c := cmd.(type) {
	case *Deposit:
		return l.inUSD(c.Amount, c.Currency), true
	case *BuyStake:
		return c.Paid, true
	case *Bond:
		return l.inUSD(int64(c.Amount), JOULE), c.From != BondEarnings
	case *Withdraw:
		return l.inUSD(c.Amount, c.Currency), true
	case *SupplierDeposit:
		return l.inUSD(int64(c.Amount), JOULE), true
	case *ReversePayment:
		return c.Amount, true
	case *StartPayout:
		return l.inUSD(c.Amount, c.Currency), true
	case *RestrictPayouts:
		return 0, true
	case *ConfirmWithdrawal, *ConfirmBatch, *FailWithdrawal: // one that fails may have been paid
		withdrawals = endedBy(cmd)
	default:
		return 0, false
	}
	for _, id := range withdrawals {
		w, _ := l.Withdrawal(id)
		value = plus(value, l.inUSD(w.Amount, w.Currency))
	}
	return value, true
}

// inUSD values an amount at the rate in force, rounded up. Without a rate, JOULE may be
// worth anything.
func (l *Ledger) inUSD(amount int64, cur Currency) NUSD {
	rate, ok := l.Rate()
	switch {
	case amount <= 0 || cur != JOULE:
		return NUSD(max(amount, 0))
	case !ok:
		return math.MaxInt64
	}
	return NUSD(u128{}.addMul(uint64(amount), uint64(rate.NUSDPerJoule)).add(nano - 1).divSat(nano))
}

// operatorOf returns the operator that a command names in its own fields, or "".
func operatorOf(cmd Command) string {
	switch c := cmd.(type) {
	case *Correct:
		return c.Operator
	case *CorrectDeposit:
		return c.Operator
	case *WriteOff:
		return c.Operator
	case *OverrideRate:
		return c.Operator
	case *ProposeFine:
		return c.Operator
	case *ApproveFine:
		return c.Operator
	case *VoidFine:
		return c.Operator
	case *ClaimWithdrawal:
		return c.Operator
	case *StartPayout:
		return c.Operator
	case *ReversePayment:
		return c.Operator
	case *RefuseOrder:
		return c.Operator
	}
	return ""
}
