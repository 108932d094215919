package bank

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

const (
	statements cashier.Table[statement] = "bank: statements" // by day, then id
	entries    cashier.Table[entry]     = "bank: entries"    // by reference
)

// entry is an imported line.
type entry struct {
	Amount  int64
	Payment *cashier.Payment // nil: it is none of Joule's, such as a fee
	Place   *place           `json:",omitempty"` // of an unnamed line

	Unbalanced bool `json:",omitempty"` // no statement with a balance has it
}

// Imported counts the lines of an import by what became of them.
type Imported struct {
	Deposits int `json:"deposits"`
	Payouts  int `json:"payouts"`
	Held     int `json:"held"`
	Other    int `json:"other"` // debits that are none of Joule's
	Known    int `json:"known"` // from an earlier import
}

// Import stores a camt.053 file's new lines, all or none, for the desk to book.
func (p *Provider) Import(ctx context.Context, d *cashier.Desk, file []byte) (Imported, error) {
	list, err := parse(file, p.account)
	if err != nil {
		return Imported{}, cashier.InputError{Cause: err}
	}
	customers, err := d.Books.Customers(ctx)
	if err != nil {
		return Imported{}, err
	}
	im := importer{desk: d, byCode: map[string][]string{}}
	for _, name := range customers {
		im.byCode[Code(name)] = append(im.byCode[Code(name)], name)
	}
	err = d.Change(ctx, func(tx *cashier.Tx) {
		for _, s := range list {
			if !s.unbalanced {
				statements.Put(tx, fmt.Sprintf("%s %35.35s %d", s.Day, s.ID, s.Closing), s)
			}
			for _, l := range identify(tx, s) {
				im.add(tx, l, s.unbalanced)
			}
		}
	})
	return im.Imported, err
}

type importer struct {
	Imported
	desk   *cashier.Desk
	byCode map[string][]string
}

// known reports whether an earlier import had a line.
func (im *importer) known(tx *cashier.Tx, l line, unbalanced bool) bool {
	if l.batch != nil {
		if whole, ok := entries.Get(tx, l.batch.ref); ok && whole.Amount == l.batch.amount {
			return true
		}
	}
	old, ok := entries.Get(tx, l.ref)
	if !ok {
		return false
	}
	if old.Amount != l.amount {
		tx.Fail(cashier.InputError{Cause: fmt.Errorf("%s is %s here, and was %s in an earlier statement", l.ref, usd(l.amount), usd(old.Amount))})
	}
	old.Unbalanced = old.Unbalanced && unbalanced
	entries.Put(tx, l.ref, old)
	return true
}

func (im *importer) add(tx *cashier.Tx, l line, unbalanced bool) {
	if im.known(tx, l, unbalanced) {
		im.Known++
		return
	}
	p := im.paymentOf(tx, l)
	entries.Put(tx, l.ref, entry{l.amount, p, l.place, unbalanced})
	if p == nil {
		im.Other++
		return
	}
	im.desk.Receive(tx, *p)
	if p.Held != "" {
		im.Held++
	}
}

// paymentOf returns what a line is to Joule, or nil.
func (im *importer) paymentOf(tx *cashier.Tx, l line) *cashier.Payment {
	text := strings.TrimSpace(l.text + " " + strings.TrimSpace(l.info))
	p := &cashier.Payment{Kind: cashier.Deposit, Ref: l.ref, Currency: money.USD, Amount: max(l.amount, -l.amount), Text: strings.Trim(fmt.Sprintf("%.70s: %.200s", l.party, text), ": ")}
	if l.amount < 0 {
		p.Kind = cashier.Reversal
	}
	payouts, customers := payoutsOf(tx, l), im.customersOf(l)
	switch {
	case l.amount == 0:
		return nil
	case l.amount < 0 && len(payouts) == 1 && !l.lumped:
		im.confirm(tx, payouts[0], p, l.fee)
	case l.amount < 0 && len(payouts) > 0:
		p.Held = "a debit with payouts' labels, without amounts that add up"
		for _, payout := range payouts {
			holdDebited(tx, payout, p)
		}
	case l.lumped:
		p.Held = "it is several transfers, without amounts that add up"
	case l.amount < 0 && !l.reversed && len(customers) == 0 && !codeForm.MatchString(compact(l.text)):
		return nil
	case l.amount < 0:
		p.Held = "money went back to a payer: correct their deposit, with this ID as --ref"
		if len(customers) == 1 {
			p.Account = "customer/" + customers[0] // who gets no payouts meanwhile
		}
	case len(payouts) > 0:
		p.Held = fmt.Sprintf("%s of %s has come back", payouts[0].ID, payouts[0].Account)
	case l.reversed:
		p.Held = "the bank has returned a debit"
	case l.twin != "":
		p.Held = fmt.Sprintf("it equals %s of another statement: assign it if it is a second transfer", l.twin)
	case len(customers) == 0:
		p.Held = "it has no customer's code"
	case len(customers) > 1:
		p.Held = "it has the codes of " + strings.Join(customers, " and ")
	default:
		p.Account = "customer/" + customers[0]
		im.Deposits++
	}
	return p
}

var labelForm = regexp.MustCompile(`JOULE-[0-9]+-[0-9A-F]+`)

// payoutsOf returns the payouts whose labels a line has.
func payoutsOf(tx *cashier.Tx, l line) []*cashier.Item {
	labels := labelForm.FindAllString(l.allText, -1)
	slices.Sort(labels)
	var payouts []*cashier.Item
	for _, label := range slices.Compact(labels) {
		if it := tx.Labelled(label); it != nil && it.Provider == "bank" {
			payouts = append(payouts, it)
		}
	}
	return payouts
}

// customersOf returns the customers whose codes a line has.
func (im *importer) customersOf(l line) []string {
	var names []string
	for _, code := range codeForm.FindAllString(compact(l.text)+" "+compact(l.allText), -1) {
		names = append(names, im.byCode[code]...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func isStarted(payout *cashier.Item) bool {
	return slices.Contains([]cashier.State{cashier.Claimed, cashier.Sent, cashier.Failed}, payout.State)
}

// confirm marks a payout as paid by a debit, or holds both if they don't fit. The debit overrules a person's
// retry or fail. A hold wouldn't do for the latter, whose order could still be approved.
func (im *importer) confirm(tx *cashier.Tx, payout *cashier.Item, debit *cashier.Payment, fee int64) {
	fits := payout.Amount == debit.Amount || payout.Amount == debit.Amount-fee
	if (!isStarted(payout) || !fits) && payout.Ref != debit.Ref {
		debit.Held = fmt.Sprintf("a debit for %s, which is %s and %s", payout.ID, payout.Value(), payout.State)
		holdDebited(tx, payout, debit)
		return
	}
	if fits {
		debit.Amount = payout.Amount // without the fee
	}
	debit.Kind, debit.Account = cashier.Payout, payout.Account
	payout.MarkPaid(debit.Ref)
	tx.Save(payout)
	im.Payouts++
}

// holdDebited holds a payout that a debit may have paid.
func holdDebited(tx *cashier.Tx, payout *cashier.Item, debit *cashier.Payment) {
	if isStarted(payout) || payout.State == cashier.New {
		payout.Held = fmt.Sprintf("the bank has debited %s under its label, as %s: find out whether it was paid before you approve an order for it", debit.Value(), debit.Ref)
		tx.Save(payout)
	}
}

// List implements cashier.Provider.
func (*Provider) List(_ context.Context, d *cashier.Desk, _ time.Time) (all []cashier.Payment, _ error) {
	var imported []statement
	var sum, unbalanced int64
	err := d.Store.Do(func(tx *cashier.Tx) {
		for _, e := range entries.All(tx) {
			sum += e.Amount
			if e.Unbalanced {
				unbalanced += e.Amount
			}
			if e.Payment != nil {
				all = append(all, *e.Payment)
			}
		}
		for _, s := range statements.All(tx) {
			imported = append(imported, s)
		}
	})
	// Statements without balances may lie between the others, or beyond them.
	if gap := findGap(imported, sum); gap != "" && findGap(imported, sum-unbalanced) != "" {
		all = append(all, cashier.Payment{Kind: cashier.Difference, Ref: refPrefix + "balance", Held: gap})
	}
	return all, err
}

// findGap checks that the sum of all lines leads from an opening balance to a closing balance of the last day.
// If it doesn't, a statement is missing, or the bank has given a line two identities.
func findGap(byDay []statement, sum int64) string {
	if len(byDay) == 0 {
		return ""
	}
	first, last := byDay[0], byDay[len(byDay)-1]
	for _, end := range byDay {
		if end.Day == last.Day && slices.ContainsFunc(byDay, func(s statement) bool { return s.Opening+sum == end.Closing }) {
			return ""
		}
	}
	gap := "the imported lines differ from the bank's balances by " + usd(last.Closing-first.Opening-sum)
	for i, s := range byDay[1:] {
		if s.Opening != byDay[i].Closing {
			return fmt.Sprintf("%s: is a statement missing between %s and %s?", gap, byDay[i].Day, s.Day)
		}
	}
	return gap
}
