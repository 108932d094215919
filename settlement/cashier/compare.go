package cashier

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

const (
	compareEvery = 24 * time.Hour
	compareRetry = time.Minute

	beginnings  Table[time.Time]  = "beginnings" // by provider
	comparisons Table[Comparison] = "comparisons"
)

// Comparison is a provider's own list set against the ledger's.
type Comparison struct {
	Provider    string     `json:"provider"`
	At          time.Time  `json:"at"`
	Payments    int        `json:"payments"`
	ProviderSum string     `json:"provider_sum"` // what came in less what went out
	LedgerSum   string     `json:"ledger_sum"`
	Differences []Mismatch `json:"differences"`
}

// Mismatch is a reference on which provider and ledger disagree.
type Mismatch struct {
	Ref       string `json:"ref"`
	What      string `json:"what"`
	Dismissed string `json:"dismissed,omitempty"` // a person's explanation
}

// side is what one list has under a reference.
type side struct {
	account  string
	currency money.Currency
	net      int64 // negative if it went out
	unlisted bool  // booked before the desk's first round, or after a resumed list was begun
}

func (s side) String() string {
	switch {
	case s.net == 0:
		return "nothing"
	case s.account == "":
		return money.Format(s.currency, s.net)
	}
	return money.Format(s.currency, s.net) + " for " + s.account
}

// begin remembers the desk's first round. What was booked earlier isn't its business.
func (d *Desk) begin() error {
	return d.Store.Do(func(tx *Tx) {
		if _, ok := beginnings.Get(tx, d.provider.Name()); !ok {
			beginnings.Put(tx, d.provider.Name(), time.Now())
		}
	})
}

func (d *Desk) compareIfDue(ctx context.Context) error {
	var last Comparison
	if err := d.Store.Do(func(tx *Tx) { last, _ = comparisons.Get(tx, d.provider.Name()) }); err != nil || time.Since(last.At) < compareEvery {
		return err
	}
	if time.Now().After(d.compareAfter) {
		_, err := d.compare(ctx)
		d.compareAfter, d.compareErr = time.Now().Add(compareRetry), nil
		if err != nil {
			d.compareErr = errors.New(err.Error()) // only the text: a RateLimit should slow one round, not all until the next try
		}
		return err
	}
	return d.compareErr
}

// Compare compares every provider with the ledger now.
func (c *Cashier) Compare(ctx context.Context) (all []Comparison, err error) {
	for _, d := range c.desks {
		err = errors.Join(err, d.alone(func() error {
			result, err := d.compare(ctx)
			all = append(all, result)
			return err
		}))
	}
	return all, err
}

func (d *Desk) compare(ctx context.Context) (Comparison, error) {
	result := Comparison{Provider: d.provider.Name(), At: time.Now(), Differences: []Mismatch{}}
	if err := d.begin(); err != nil {
		return result, err
	}
	var since, resumed time.Time
	err := d.Store.Do(func(tx *Tx) {
		since, _ = beginnings.Get(tx, result.Provider)
		resumed = d.beginComparison(tx)
	})
	if err != nil {
		return result, err
	}
	listed, err := d.provider.List(ctx, d, since)
	if err != nil {
		return result, fmt.Errorf("compare with %s: %w", result.Provider, err)
	}
	booked, err := d.booked(ctx, since, resumed)
	if err != nil {
		return result, fmt.Errorf("compare with %s: %w", result.Provider, err)
	}
	open, err := d.Store.OpenItems(result.Provider)
	if err != nil {
		return result, err
	}
	err = d.Store.Do(func(tx *Tx) {
		closeRecordedByHand(tx, open, booked)
		result.match(asSplit(tx, listed), booked)
		d.Receive(tx, withoutOutdated(tx, listed, resumed)...) // what the cashier has missed
		d.holdDifferences(tx, result.Differences, open)
		comparisons.Put(tx, result.Provider, result)
		d.endComparison(tx)
	})
	clear(d.sentStops) // a restored ledger may have lost them
	d.Log.Info("compared", "provider", result.Provider, "provider_sum", result.ProviderSum, "ledger_sum", result.LedgerSum, "differences", result.Differences)
	return result, err
}

// closeRecordedByHand ends the hold of each reversal that the ledger has under its reference.
func closeRecordedByHand(tx *Tx, open []*Item, booked map[string]side) {
	for _, it := range open {
		ours, ok := booked[it.Ref]
		if ok && it.Kind == Reversal && it.Held != "" && ours.net == -it.Amount && (it.Account == "" || it.Account == ours.account) {
			it.Account = ours.account
			it.Become(Booked, "recorded by hand")
			tx.Save(it)
		}
	}
}

// withoutOutdated leaves out the disputes of which the cashier has heard since a resumed list was begun.
func withoutOutdated(tx *Tx, listed []Payment, resumed time.Time) []Payment {
	return slices.DeleteFunc(listed, func(p Payment) bool {
		row, known := disputes.Get(tx, p.Ref)
		return known && !resumed.IsZero() && row.Seen.After(resumed)
	})
}

// booked returns what the ledger has under each of the provider's references.
func (d *Desk) booked(ctx context.Context, since, resumed time.Time) (map[string]side, error) {
	booked := map[string]side{}
	return booked, d.Books.payments(ctx, func(p *joulev1.Payment) {
		if !d.provider.Owns(p.Ref) {
			return
		}
		if p.Kind == "payout" {
			p.Amount = -p.Amount
		}
		unlisted := p.UnixMs < since.UnixMilli() || !resumed.IsZero() && p.UnixMs >= resumed.UnixMilli()
		booked[p.Ref] = side{p.Account, money.Currency(p.Currency), booked[p.Ref].net + p.Amount, unlisted}
	})
}

// match sums both lists and notes where they differ.
func (c *Comparison) match(listed []Payment, booked map[string]side) {
	outside := map[string]side{}
	for _, p := range listed {
		if p.isDispute() {
			continue
		}
		if p.Kind == Difference || p.Amount == 0 {
			c.Differences = append(c.Differences, Mismatch{Ref: p.Ref, What: p.Held})
			continue
		}
		if p.Kind != Deposit {
			p.Amount = -p.Amount
		}
		outside[p.Ref] = side{account: p.Account, currency: p.Currency, net: p.Amount}
	}
	c.Payments = len(outside)
	for ref, ours := range booked {
		if _, ok := outside[ref]; !ok && !ours.unlisted {
			outside[ref] = side{}
		}
	}
	var theirSum, ourSum side
	for _, ref := range slices.Sorted(maps.Keys(outside)) {
		theirs, ours := outside[ref], booked[ref]
		theirSum = side{currency: cmp.Or(theirSum.currency, theirs.currency), net: theirSum.net + theirs.net}
		ourSum = side{currency: cmp.Or(ourSum.currency, ours.currency), net: ourSum.net + ours.net}
		if theirs.net != ours.net || theirs.currency != ours.currency || theirs.account != "" && theirs.account != ours.account {
			c.Differences = append(c.Differences, Mismatch{Ref: ref, What: fmt.Sprintf("%s has %s, the ledger %s", c.Provider, theirs, ours)})
		}
	}
	c.ProviderSum, c.LedgerSum = theirSum.String(), ourSum.String()
}

// holdDifferences puts before a person each difference that no item explains, and closes those that are gone.
func (d *Desk) holdDifferences(tx *Tx, differences []Mismatch, open []*Item) {
	const gone = "the difference is gone"
	present := map[string]bool{}
	for i := range differences {
		diff := &differences[i]
		id := "difference/" + diff.Ref
		present[id] = true
		switch payment, known := tx.Item(diff.Ref), tx.Item(id); {
		case slices.ContainsFunc(open, func(it *Item) bool { return it.State == Paid && it.Ref == diff.Ref }):
			diff.What += ": it is being confirmed"
			present[id] = false
		case payment != nil && payment.State == Closed:
			diff.Dismissed = payment.Note
		case payment != nil && payment.Open():
			if why := cmp.Or(payment.Held, payment.Note, "it is being booked"); why != diff.What {
				diff.What += ": " + why
			}
		case known != nil && !known.Open() && known.Note != gone && known.Text == diff.What:
			diff.Dismissed = known.Note
		case known == nil || known.Held != diff.What:
			tx.Save(&Item{Payment: Payment{Kind: Difference, Text: diff.What, Held: diff.What}, ID: id, Provider: d.provider.Name(), State: New, Since: time.Now()})
		}
	}
	for _, it := range open {
		if it.Kind == Difference && !present[it.ID] {
			it.Become(Closed, gone)
			tx.Save(it)
		}
	}
}
