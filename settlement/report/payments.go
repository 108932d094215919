package report

import (
	"context"
	"encoding/binary"
	"strings"

	"github.com/joulecloud/joule/settlement/ledger"
)

// The kinds of payments.
const (
	Deposit = "deposit"
	Stake   = "stake"
	Payout  = "payout"
)

// Payment is money that came in from outside or went there.
type Payment struct {
	Entry    uint64
	Time     ledger.Time
	Currency ledger.Currency
	Amount   int64 // negative for a deposit that was taken back
	Kind     string
	Account  string
	Ref      string
}

// Owner returns "customer/NAME", "supplier/NAME" or "treasury".
func (p *Payment) Owner() string {
	if name, ok := strings.CutPrefix(p.Account, "stake/"); ok {
		return "supplier/" + name
	}
	return p.Account
}

func (p *Payment) encode() []byte {
	b := appendUints(nil, p.Entry, uint64(p.Time), uint64(p.Currency), uint64(p.Amount))
	return appendText(appendText(appendText(b, p.Kind), p.Account), p.Ref)
}

func decodePayment(v value) Payment {
	return Payment{Entry: v.uint(), Time: ledger.Time(v.int()), Currency: ledger.Currency(v.uint()), Amount: v.int(),
		Kind: v.text(), Account: v.text(), Ref: v.text()}
}

func paymentsOf(owner string) []byte { return append(textKey(tagPayment, owner), 0) }

// paymentKey sorts an owner's newest payment first.
func paymentKey(owner string, day Day, entry uint64) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint32(paymentsOf(owner), ^uint32(day)), ^entry)
}

// payment lists a transfer without a lease, if it is a payment.
func (f *folder) payment(e *ledger.Entry) {
	t := &e.Transfer
	from, to := f.account(t.Debit), f.account(t.Credit)
	p := Payment{Entry: e.Seq, Time: e.Time, Currency: t.Currency, Amount: t.Amount, Account: to, Ref: t.Ref}
	switch {
	case t.IsDeposit() && to == "external":
		p.Kind, p.Account, p.Amount = Deposit, from, -t.Amount
		if _, outside := t.SplitRef(); outside != "" {
			p.Ref = outside
		}
	case t.IsDeposit():
		p.Kind = Deposit
	case t.Reason == ledger.ReasonBond && from == "external":
		p.Kind = Stake
	case t.Reason == ledger.ReasonBuyStake && from == "external":
		f.paidForStake = t.Amount
		return
	case t.Reason == ledger.ReasonBuyStake:
		p.Kind, p.Currency, p.Amount = Stake, ledger.USD, f.paidForStake
	case t.Reason == ledger.ReasonWithdraw && from == "withdrawing":
		p.Kind, p.Account = Payout, f.account(ledger.AccountID(f.record(idKey(tagWithdrawal, f.ended)).uint()))
	case t.Reason == ledger.ReasonWithdraw:
		p.Kind, p.Account = Payout, from
	default:
		return
	}
	v := p.encode()
	f.records.put(paymentKey("", f.last, p.Entry), v)
	f.records.put(paymentKey(p.Owner(), f.last, p.Entry), v)
	f.records.put(appendUints(textKey(tagRef, strings.ToLower(p.Ref)), 0, p.Entry), v)
}

// PaymentQuery asks for a page of payments.
type PaymentQuery struct {
	Owner       string // as Payment.Owner has it; "": everybody
	Kind        string // "": all
	First, Last Day
	Before      uint64 // an entry; 0: none
	Limit       int
}

// Payments returns the newest payments that match, and whether there are more.
func (x *Index) Payments(ctx context.Context, q PaymentQuery) (page []Payment, more bool, err error) {
	var recent records
	prefix, newest := paymentsOf(q.Owner), q.Before-1 // 0 wraps to the highest entry
	err = x.read(ctx, func(b *batch) { recent = b.records.under(prefix) }, func(t *table) error {
		page, more = nil, false
		for _, v := range recent.then(t, prefix, paymentKey(q.Owner, q.Last, newest)) {
			switch p := decodePayment(v); {
			case DayOf(p.Time) < q.First:
				return nil
			case p.Entry > newest, q.Kind != "" && q.Kind != p.Kind:
			case len(page) == q.Limit:
				more = true
				return nil
			default:
				page = append(page, p)
			}
		}
		return nil
	})
	return page, more, err
}
