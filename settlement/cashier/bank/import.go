package bank

import (
	"context"
	"fmt"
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
			statements.Put(tx, fmt.Sprintf("%s %35.35s %d", s.Day, s.ID, s.Closing), s)
			for _, l := range identify(tx, s) {
				im.add(tx, l)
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

func (im *importer) add(tx *cashier.Tx, l line) {
	if old, ok := entries.Get(tx, l.ref); ok {
		if im.Known++; old.Amount != l.amount {
			tx.Fail(cashier.InputError{Cause: fmt.Errorf("%s is %s here, and was %s in an earlier statement", l.ref, usd(l.amount), usd(old.Amount))})
		}
		return
	}
	p := &cashier.Payment{Kind: cashier.Deposit, Ref: l.ref, Currency: money.USD, Amount: max(l.amount, -l.amount), Text: strings.Trim(fmt.Sprintf("%.70s: %.200s", l.party, l.text), ": ")}
	if l.amount < 0 {
		p.Kind = cashier.Reversal
	}
	switch payout := payoutOf(tx, l); {
	case l.amount == 0, l.amount < 0 && payout == nil && !l.reversed && !codeForm.MatchString(compact(l.text)):
		im.Other, p = im.Other+1, nil
	case l.amount < 0 && payout != nil:
		im.confirm(tx, payout, p)
	case l.amount < 0:
		p.Held = "money went back to a payer: correct their deposit"
	case payout != nil:
		p.Held = fmt.Sprintf("%s of %s has come back", payout.ID, payout.Account)
	case l.reversed:
		p.Held = "the bank has returned a debit"
	case l.lumped:
		p.Held = "it is several transfers, without amounts that add up"
	case l.twin != "":
		p.Held = fmt.Sprintf("it equals %s of another statement: assign it if it is a second transfer", l.twin)
	default:
		im.match(l, p)
	}
	if entries.Put(tx, l.ref, entry{l.amount, p, l.place}); p != nil {
		if im.desk.Receive(tx, *p); p.Held != "" {
			im.Held++
		}
	}
}

// payoutOf returns the payout whose label a line has, or nil.
func payoutOf(tx *cashier.Tx, l line) *cashier.Item {
	for _, word := range append(strings.Fields(l.text), l.endToEnd) {
		if it := tx.Labelled(word); it != nil && it.Provider == "bank" {
			return it
		}
	}
	return nil
}

// confirm marks a payout as paid by a debit, or holds both if they don't fit. The debit overrules a person's
// retry or fail. A hold wouldn't do for the latter, whose order could still be approved.
func (im *importer) confirm(tx *cashier.Tx, payout *cashier.Item, debit *cashier.Payment) {
	started := slices.Contains([]cashier.State{cashier.Claimed, cashier.Sent, cashier.Failed}, payout.State)
	if (!started || payout.Amount != debit.Amount) && payout.Ref != debit.Ref {
		debit.Held = fmt.Sprintf("a debit for %s, which is %s and %s", payout.ID, payout.Value(), payout.State)
		if started || payout.State == cashier.New {
			payout.Held = fmt.Sprintf("the bank has debited %s under its label, as %s: find out whether it was paid before you approve an order for it", debit.Value(), debit.Ref)
			tx.Save(payout)
		}
		return
	}
	debit.Kind, debit.Account = cashier.Payout, payout.Account
	payout.MarkPaid(debit.Ref)
	tx.Save(payout)
	im.Payouts++
}

// match gives a credit to the one customer whose code it has.
func (im *importer) match(l line, credit *cashier.Payment) {
	var names []string
	for _, code := range codeForm.FindAllString(compact(l.text)+" "+compact(l.endToEnd), -1) {
		names = append(names, im.byCode[code]...)
	}
	slices.Sort(names)
	switch names = slices.Compact(names); len(names) {
	case 0:
		credit.Held = "it has no customer's code"
	case 1:
		credit.Account = "customer/" + names[0]
		im.Deposits++
	default:
		credit.Held = "it has the codes of " + strings.Join(names, " and ")
	}
}

// List implements cashier.Provider.
func (*Provider) List(_ context.Context, d *cashier.Desk, _ time.Time) (all []cashier.Payment, _ error) {
	var imported []statement
	var sum int64
	err := d.Store.Do(func(tx *cashier.Tx) {
		for _, e := range entries.All(tx) {
			if sum += e.Amount; e.Payment != nil {
				all = append(all, *e.Payment)
			}
		}
		for _, s := range statements.All(tx) {
			imported = append(imported, s)
		}
	})
	if gap := findGap(imported, sum); gap != "" {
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
