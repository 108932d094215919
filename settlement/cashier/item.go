package cashier

import (
	"fmt"
	"time"

	"github.com/joulecloud/joule/settlement/money"
)

// Cent is a cent in nUSD.
const Cent = 10_000_000

// Kind says what an item is about.
type Kind string

// The kinds.
const (
	Deposit    Kind = "deposit"
	Reversal   Kind = "reversal" // a refund or dispute of a deposit
	Payout     Kind = "payout"
	Difference Kind = "difference" // between a provider and the ledger

	// A provider's news of a dispute becomes no item. It stops the customer's payouts, or lets them go on.
	OpenDispute  Kind = "open dispute"
	EndedDispute Kind = "ended dispute"
)

// State is how far an item has come. Deposits and reversals go from New to Booked. A payout goes from New
// through Claimed and Sent to Paid or Failed, and then to Booked.
type State string

// The states.
const (
	New     State = "new"
	Claimed State = "claimed" // approved, and nobody else will pay it
	Sent    State = "sent"    // the money may have left
	Paid    State = "paid"    // it has left for good
	Failed  State = "failed"  // it never will
	Booked  State = "booked"
	Closed  State = "closed" // without a booking by the cashier
)

// Payment is a movement of money as its provider tells it.
type Payment struct {
	Kind     Kind           `json:"kind"`
	Ref      string         `json:"ref,omitempty"`     // under which the ledger books it; a payout has none until it is paid
	Account  string         `json:"account,omitempty"` // such as "customer/acme"; "": unknown
	Currency money.Currency `json:"currency,omitempty"`
	Amount   int64          `json:"amount,omitempty"` // in nUSD or nJ; 0: it has no value in either
	Undoes   string         `json:"undoes,omitempty"` // the Ref of a reversal's deposit, or of the reversal that a deposit returns
	Text     string         `json:"text,omitempty"`   // what a person knows it by
	Held     string         `json:"held,omitempty"`   // why it waits for a person

	WithdrawAfter time.Time `json:"withdraw_after,omitzero"` // the end of a deposit's waiting period
}

// Value returns the amount with its unit.
func (p *Payment) Value() string {
	if p.Amount == 0 {
		return "-"
	}
	return money.Format(p.Currency, p.Amount)
}

// Item is a payment or a difference, with what the cashier has done about it.
type Item struct {
	Payment
	ID       string    `json:"id"`
	Seq      uint64    `json:"seq"` // in the order of arrival
	Provider string    `json:"provider"`
	State    State     `json:"state"`
	Since    time.Time `json:"since"`             // in this state
	Note     string    `json:"note,omitempty"`    // what it waits for, or how it ended
	Key      string    `json:"key"`               // random; idempotency keys derive from it
	Returns  []string  `json:"returns,omitempty"` // of a deposit: the items that returned its reversals
	Excess   int64     `json:"excess,omitempty"`  // by how much the provider's amount exceeds Amount; see split

	Withdrawal  uint32 `json:"withdrawal,omitempty"`
	RequestedMs int64  `json:"requested_ms,omitempty"` // tells it from another with its number, in a restored ledger
	To          string `json:"to,omitempty"`
	Failure     string `json:"failure,omitempty"` // why it is Failed
	Blocked     string `json:"blocked,omitempty"` // why no money may leave now: its owner has a debt or a dispute
}

// payoutID returns the ID of a withdrawal's item.
func payoutID(withdrawal uint32) string { return fmt.Sprint("withdrawal/", withdrawal) }

// Label names a payout to its provider. It never changes, and has at most 35 characters, as banks demand.
func (it *Item) Label() string { return fmt.Sprintf("JOULE-%d-%X", it.Withdrawal, it.RequestedMs) }

// Labelled returns the payout that has a label, or nil.
func (tx *Tx) Labelled(label string) *Item {
	var withdrawal uint32
	if _, err := fmt.Sscanf(label, "JOULE-%d-", &withdrawal); err == nil {
		if it := tx.Item(payoutID(withdrawal)); it != nil && it.Label() == label {
			return it
		}
	}
	return nil
}

// Open reports whether something is left to do.
func (it *Item) Open() bool { return it.State != Booked && it.State != Closed }

// Become moves the item to a state, and ends a hold.
func (it *Item) Become(state State, note string) {
	it.State, it.Since, it.Note, it.Held = state, time.Now(), note, ""
}

// MarkPaid records that a payout has left for good.
func (it *Item) MarkPaid(ref string) {
	it.Ref, it.Failure = ref, ""
	it.Become(Paid, "")
}

// MarkFailed records that a payout will never leave.
func (it *Item) MarkFailed(why string) {
	it.Failure = why
	it.Become(Failed, "")
}
