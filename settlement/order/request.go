package order

import (
	"cmp"
	"reflect"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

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
	once, booked := cmd.(*ledger.BookOnce)
	if booked {
		cmd = once.Command
	}
	d := ledger.DescriptionOf(cmd)
	correction, _ := cmd.(*ledger.CorrectDeposit)
	movesRest := correction != nil && correction.Amount == 0 // a repeat finds nothing to move, so it needs no BookOnce
	if !d.MayNeedSignature || booked != d.Bookable && !movesRest {
		return nil
	}
	switch c := cmd.(type) { // the requests that aren't plain
	case *ledger.ReversePayment:
		r := &joulev1.ReversePaymentRequest{Customer: c.Customer, AmountNusd: int64(c.Amount), Ref: c.Ref, Why: c.Why}
		for _, d := range c.Deposits {
			r.Deposits = append(r.Deposits, &joulev1.ReversedDeposit{Ref: d.Ref, AmountNusd: int64(d.Amount)})
		}
		return r
	case *ledger.ConfirmBatch:
		r := &joulev1.ConfirmBatchRequest{Ref: c.Ref}
		for _, id := range c.Withdrawals {
			r.WithdrawalIds = append(r.WithdrawalIds, uint32(id))
		}
		return r
	case *ledger.WriteOff:
		return &joulev1.WriteOffDebtRequest{Customer: c.Customer, AmountNusd: int64(c.Amount), Why: c.Why}
	case *ledger.Bond:
		if c.From == ledger.BondDeposit {
			return &joulev1.BondRequest{Supplier: c.Supplier, AmountNj: int64(c.Amount), From: "deposit", Ref: c.Ref}
		}
		return nil
	case *ledger.Correct:
		r := &joulev1.CorrectLeaseRequest{LeaseId: uint64(c.Lease), Entry: c.Entry, Why: c.Why}
		for _, l := range c.Legs {
			r.Legs = append(r.Legs, &joulev1.CorrectionLeg{From: joulev1.Party(l.From), To: joulev1.Party(l.To), Currency: joulev1.Currency(l.Currency), Amount: l.Amount})
		}
		return r
	case *ledger.CorrectDeposit:
		return &joulev1.CorrectDepositRequest{Customer: c.Customer, Entry: c.Entry, ToCustomer: c.To, Amount: c.Amount, Why: c.Why}
	case *ledger.SetRateGuard:
		return &joulev1.SetRateGuardRequest{Guard: &joulev1.RateGuard{MaxAgeMs: c.MaxAgeMs, DeviationPpm: c.DeviationPPM, WindowMs: c.WindowMs}}
	case *ledger.SetStakePolicy:
		return &joulev1.SetStakePolicyRequest{Policy: &joulev1.StakePolicy{BasePerHostNj: int64(c.BasePerHost), FactorPpm: c.FactorPPM, UnbondMs: c.UnbondMs}}
	case *ledger.SetEarnedStake:
		return &joulev1.SetEarnedStakeRequest{SharePpm: c.SharePPM, StarterNusd: int64(c.Starter)}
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
	case *ledger.GrantAccess:
		return &joulev1.GrantAccessRequest{Name: c.Name, Role: c.Role.String(), Subject: c.Subject, Credentials: apiCredentials(&c.Credentials)}
	case *ledger.RotateAccess:
		return &joulev1.RotateAccessRequest{Name: c.Name, Credentials: apiCredentials(&c.Credentials)}
	case *ledger.SetApprovals:
		return &joulev1.SetApprovalsRequest{Policy: &joulev1.ApprovalPolicy{Operators: uint32(c.Operators), AboveNusd: int64(c.Above), Signed: c.Signed}}
	case *ledger.SetBounds:
		return &joulev1.SetBoundsRequest{Bounds: &joulev1.Bounds{RatePpm: c.RatePPM, KeepSuppliers: c.KeepSuppliers}}
	case *ledger.Approve:
		return &joulev1.ApproveOrderRequest{OrderId: uint32(c.Order), CommandSha256: c.Hash[:]}
	}
	return plainRequestOf(cmd)
}

// plainRequestOf returns the request that is named after a command and has the same fields, except
// for Operator. It returns nil if a field has no counterpart, since a server could set that field freely.
func plainRequestOf(cmd ledger.Command) proto.Message {
	v := reflect.ValueOf(cmd).Elem()
	requestType, err := protoregistry.GlobalTypes.FindMessageByName(protoreflect.FullName("joule.v1." + v.Type().Name() + "Request"))
	if err != nil {
		return nil
	}
	request := requestType.New()
	for field, value := range v.Fields() {
		if field.Name == "Operator" {
			continue
		}
		target := counterpart(request.Descriptor().Fields(), field.Name)
		if target == nil {
			return nil
		}
		switch from, to := value.Kind(), target.Kind(); {
		case from == reflect.String && to == protoreflect.StringKind:
			request.Set(target, protoreflect.ValueOfString(value.String()))
		case from == reflect.Bool && to == protoreflect.BoolKind:
			request.Set(target, protoreflect.ValueOfBool(value.Bool()))
		case from == reflect.Int64 && to == protoreflect.Int64Kind:
			request.Set(target, protoreflect.ValueOfInt64(value.Int()))
		case from == reflect.Uint64 && to == protoreflect.Uint64Kind:
			request.Set(target, protoreflect.ValueOfUint64(value.Uint()))
		case from == reflect.Uint32 && to == protoreflect.Uint32Kind:
			request.Set(target, protoreflect.ValueOfUint32(uint32(value.Uint())))
		case from == reflect.Uint8 && to == protoreflect.EnumKind:
			request.Set(target, protoreflect.ValueOfEnum(protoreflect.EnumNumber(value.Uint())))
		default:
			return nil
		}
	}
	return request.Interface()
}

// counterpart returns the request's field for a command's field, or nil. Its name may end in a
// unit: Amount is amount, amount_nj or amount_nusd.
func counterpart(fields protoreflect.FieldDescriptors, name string) protoreflect.FieldDescriptor {
	for _, unit := range []string{"", "Id", "Nj", "Nusd", "UnixMs"} {
		for i := range fields.Len() {
			if f := fields.Get(i); !f.IsList() && strings.EqualFold(f.JSONName(), name+unit) {
				return f
			}
		}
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
