package order

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Matches reports whether a command is what a request of the API asks for. A client checks
// that before it signs, because it gets the command's bytes from a server that may lie.
//
// Requests lack two things. The ledger checks the operator's name against the signer, and the
// audit checks the currency and size of a corrected deposit against the journal.
func Matches(request proto.Message, cmd ledger.Command) bool {
	want := proto.Clone(request)
	if key := want.ProtoReflect().Descriptor().Fields().ByName("key"); key != nil {
		want.ProtoReflect().Clear(key)
	}
	got := requestOf(cmd)
	for _, m := range []proto.Message{want, got} {
		if r, ok := m.(*joulev1.SetFineScheduleRequest); ok { // servers sort the rules
			slices.SortFunc(r.GetSchedule().GetRules(), func(a, b *joulev1.FineRule) int { return cmp.Compare(a.GetReason(), b.GetReason()) })
		}
	}
	w, _ := want.(*joulev1.RequestWithdrawalRequest)
	if g, ok := got.(*joulev1.RequestWithdrawalRequest); ok && w != nil && w.Party == 0 { // servers fill in the token's owner
		w.Party, w.Name = g.Party, cmp.Or(w.Name, g.Name)
	}
	return got != nil && proto.Equal(want, got)
}

// requestOf returns the request from which an honest server makes a command, without its key.
// It returns nil for commands that are never signed.
func requestOf(cmd ledger.Command) proto.Message {
	switch c := cmd.(type) {
	case *ledger.BookOnce:
		return bookedRequestOf(c.Command)
	case *ledger.CorrectDeposit:
		if c.Amount == 0 {
			return bookedRequestOf(c)
		}
	case *ledger.RequestWithdrawal:
		return &joulev1.RequestWithdrawalRequest{Party: joulev1.Party(c.Party), Name: c.Name, Currency: joulev1.Currency(c.Currency), Amount: c.Amount, To: c.To}
	case *ledger.SetPayoutAddress:
		return &joulev1.SetPayoutAddressRequest{Party: joulev1.Party(c.Party), Name: c.Name, Currency: joulev1.Currency(c.Currency), To: c.To, AutoFromNj: c.AutoFrom}
	case *ledger.StartPayout:
		return &joulev1.StartPayoutRequest{WithdrawalId: uint32(c.Withdrawal), Currency: joulev1.Currency(c.Currency), Amount: c.Amount, To: c.To}
	case *ledger.SupplierDeposit:
		return &joulev1.SupplierDepositRequest{Supplier: c.Supplier, AmountNj: int64(c.Amount), Ref: c.Ref}
	case *ledger.ReversePayment:
		r := &joulev1.ReversePaymentRequest{Customer: c.Customer, AmountNusd: int64(c.Amount), Ref: c.Ref, Why: c.Why}
		for _, d := range c.Deposits {
			r.Deposits = append(r.Deposits, &joulev1.ReversedDeposit{Ref: d.Ref, AmountNusd: int64(d.Amount)})
		}
		return r
	case *ledger.RestrictPayouts:
		return &joulev1.RestrictPayoutsRequest{Customer: c.Customer, Ref: c.Ref, AmountNusd: int64(c.Amount), UntilUnixMs: int64(c.Until)}
	case *ledger.ConfirmRecovery:
		return &joulev1.ConfirmRecoveryRequest{Why: c.Why}
	case *ledger.CancelWithdrawal:
		return &joulev1.CancelWithdrawalRequest{WithdrawalId: uint32(c.Withdrawal)}
	case *ledger.ConfirmBatch:
		r := &joulev1.ConfirmBatchRequest{Ref: c.Ref}
		for _, id := range c.Withdrawals {
			r.WithdrawalIds = append(r.WithdrawalIds, uint32(id))
		}
		return r
	case *ledger.FailWithdrawal:
		return &joulev1.FailWithdrawalRequest{WithdrawalId: uint32(c.Withdrawal), Why: c.Why}
	case *ledger.WriteOff:
		return &joulev1.WriteOffDebtRequest{Customer: c.Customer, AmountNusd: int64(c.Amount), Why: c.Why}
	case *ledger.SuspendCustomer:
		return &joulev1.SuspendCustomerRequest{Customer: c.Customer, Why: c.Why}
	case *ledger.ResumeCustomer:
		return &joulev1.ResumeCustomerRequest{Customer: c.Customer}
	case *ledger.CloseCustomer:
		return &joulev1.CloseCustomerRequest{Customer: c.Customer, Why: c.Why, UsdTo: c.USDTo, JouleTo: c.JouleTo}
	case *ledger.SetCreditLine:
		return &joulev1.SetCreditLineRequest{Customer: c.Customer, LimitNusd: int64(c.Limit), Why: c.Why}
	case *ledger.SetRate:
		return &joulev1.SetRateRequest{NusdPerJoule: int64(c.NUSDPerJoule)}
	case *ledger.OverrideRate:
		return &joulev1.OverrideRateRequest{RateId: uint32(c.Rate), ForMs: c.ForMs, Why: c.Why}
	case *ledger.SetPolicy:
		return &joulev1.SetPolicyRequest{FeePpm: c.FeePPM, SliceMs: c.SliceMs}
	case *ledger.SetRateGuard:
		return &joulev1.SetRateGuardRequest{Guard: &joulev1.RateGuard{MaxAgeMs: c.MaxAgeMs, DeviationPpm: c.DeviationPPM, WindowMs: c.WindowMs}}
	case *ledger.SetStakePolicy:
		return &joulev1.SetStakePolicyRequest{Policy: &joulev1.StakePolicy{BasePerHostNj: int64(c.BasePerHost), FactorPpm: c.FactorPPM, UnbondMs: c.UnbondMs}}
	case *ledger.SetFineSchedule:
		s := &joulev1.FineSchedule{AppealMs: c.AppealMs, RepeatMs: c.RepeatMs, DayCapPpm: c.DayCapPPM}
		for _, r := range c.Rules {
			s.Rules = append(s.Rules, &joulev1.FineRule{Reason: r.Reason.String(), SharePpm: r.SharePPM, Grace: r.Grace, RepeatPpm: r.RepeatPPM, RemedyMs: r.RemedyMs})
		}
		return &joulev1.SetFineScheduleRequest{Schedule: s}
	case *ledger.ProposeFine:
		offence := &joulev1.FineCase{Supplier: c.Supplier, LeaseId: uint64(c.Lease), Reason: c.Reason.String()}
		for _, e := range c.Evidence {
			offence.Evidence = append(offence.Evidence, &joulev1.Evidence{Entry: e.Entry, Hash: unlessZero(e.Hash[:])})
		}
		return &joulev1.ProposeFineRequest{Case: offence, Why: c.Why}
	case *ledger.ApproveFine:
		return &joulev1.ApproveFineRequest{FineId: uint32(c.Fine)}
	case *ledger.VoidFine:
		return &joulev1.VoidFineRequest{FineId: uint32(c.Fine), Why: c.Why}
	case *ledger.GrantAccess:
		return &joulev1.GrantAccessRequest{Name: c.Name, Role: c.Role.String(), Subject: c.Subject, Credentials: apiCredentials(&c.Credentials)}
	case *ledger.RotateAccess:
		return &joulev1.RotateAccessRequest{Name: c.Name, Credentials: apiCredentials(&c.Credentials)}
	case *ledger.RevokeAccess:
		return &joulev1.RevokeAccessRequest{Name: c.Name}
	case *ledger.SetApprovals:
		return &joulev1.SetApprovalsRequest{Policy: &joulev1.ApprovalPolicy{Operators: uint32(c.Operators), AboveNusd: int64(c.Above), Signed: c.Signed}}
	case *ledger.SetBounds:
		return &joulev1.SetBoundsRequest{Bounds: &joulev1.Bounds{RatePpm: c.RatePPM, KeepSuppliers: c.KeepSuppliers}}
	case *ledger.Approve:
		return &joulev1.ApproveOrderRequest{OrderId: uint32(c.Order), CommandSha256: c.Hash[:]}
	case *ledger.RefuseOrder:
		return &joulev1.RefuseOrderRequest{OrderId: uint32(c.Order), Why: c.Why}
	}
	return nil
}

// bookedRequestOf is requestOf for the commands that must come inside a BookOnce.
func bookedRequestOf(cmd ledger.Command) proto.Message {
	switch c := cmd.(type) {
	case *ledger.Deposit:
		return &joulev1.DepositRequest{Customer: c.Customer, Currency: joulev1.Currency(c.Currency), Amount: c.Amount, Ref: c.Ref}
	case *ledger.Mint:
		return &joulev1.MintRequest{AmountNj: int64(c.Amount), Ref: c.Ref}
	case *ledger.Withdraw:
		return &joulev1.WithdrawRequest{Party: joulev1.Party(c.Party), Name: c.Name, Currency: joulev1.Currency(c.Currency), Amount: c.Amount, Ref: c.Ref}
	case *ledger.ConfirmWithdrawal:
		return &joulev1.ConfirmWithdrawalRequest{WithdrawalId: uint32(c.Withdrawal), Ref: c.Ref}
	case *ledger.Bond:
		if c.From == ledger.BondDeposit {
			return &joulev1.BondRequest{Supplier: c.Supplier, AmountNj: int64(c.Amount), From: "deposit", Ref: c.Ref}
		}
	case *ledger.BuyStake:
		return &joulev1.BuyStakeRequest{Supplier: c.Supplier, PaidNusd: int64(c.Paid), Ref: c.Ref}
	case *ledger.Correct:
		r := &joulev1.CorrectLeaseRequest{LeaseId: uint64(c.Lease), Entry: c.Entry, Why: c.Why}
		for _, l := range c.Legs {
			r.Legs = append(r.Legs, &joulev1.CorrectionLeg{From: joulev1.Party(l.From), To: joulev1.Party(l.To), Currency: joulev1.Currency(l.Currency), Amount: l.Amount})
		}
		return r
	case *ledger.CorrectDeposit:
		return &joulev1.CorrectDepositRequest{Customer: c.Customer, Entry: c.Entry, ToCustomer: c.To, Amount: c.Amount, Why: c.Why}
	}
	return nil
}

func apiCredentials(c *ledger.Credentials) *joulev1.Credentials {
	return &joulev1.Credentials{TokenSha256: unlessZero(c.TokenHash[:]), PublicKey: unlessZero(c.PublicKey[:]), ExpiresUnixMs: int64(c.Expires)}
}

func unlessZero(b []byte) []byte {
	if slices.Max(b) == 0 {
		return nil
	}
	return b
}
