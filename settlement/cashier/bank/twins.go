package bank

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/joulecloud/joule/settlement/cashier"
)

// place is where a line stands among the account's balances. Only that tells a repeat of an unnamed line
// from its twin, an equal transfer on the same day.
type place struct {
	Before   int64 // the line
	From, To int64 // before and after the part of the line's day that its statement has
}

// repeats reports whether equal lines at two places are one transfer. A bank may sort a day's lines
// differently in each statement, so one common balance is enough, unless one statement continues the other.
func (p place) repeats(old *place) bool {
	if old == nil || p.From == old.From && p.To == old.To {
		return true
	}
	return p.From != old.To && p.To != old.From && (p.From == old.From || p.To == old.To || p.Before == old.Before)
}

// numbered returns the reference of the nth line with one identity.
func numbered(ref string, n int) string {
	if n == 1 {
		return ref
	}
	return fmt.Sprint(ref, "#", n)
}

func (l line) day() string {
	day, _, _ := strings.Cut(strings.TrimPrefix(l.ref, refPrefix), ":")
	return day
}

// places returns the place of each line.
func (s statement) places() (list []place) {
	sums := map[string]int64{}
	for _, l := range s.lines {
		sums[l.day()] += l.amount
	}
	next, balance := map[string]*place{}, s.Opening
	for _, day := range slices.Sorted(maps.Keys(sums)) {
		next[day] = &place{Before: balance, From: balance, To: balance + sums[day]}
		balance += sums[day]
	}
	for _, l := range s.lines {
		list = append(list, *next[l.day()])
		next[l.day()].Before += l.amount
	}
	return list
}

// twins are the unnamed lines with one day and content.
type twins struct {
	count     int
	unmatched []line // imported ones that the statement at hand hasn't repeated
}

func importedTwins(tx *cashier.Tx, identity string) *twins {
	for t := new(twins); ; t.count++ {
		ref := numbered(identity, t.count+1)
		e, ok := entries.Get(tx, ref)
		if !ok {
			return t
		}
		t.unmatched = append(t.unmatched, line{ref: ref, amount: e.Amount, place: e.Place})
	}
}

// identify returns a statement's lines. Each unnamed one gets the reference of the imported line that it repeats,
// or else the next number, which a statement of the whole day would use too.
func identify(tx *cashier.Tx, s statement) []line {
	lines, byIdentity := slices.Clone(s.lines), map[string]*twins{}
	for i, at := range s.places() {
		l := &lines[i]
		if !l.unnamed {
			continue
		}
		identity, _, _ := strings.Cut(l.ref, "#")
		if byIdentity[identity] == nil {
			byIdentity[identity] = importedTwins(tx, identity)
		}
		t := byIdentity[identity]
		if n := slices.IndexFunc(t.unmatched, func(old line) bool { return old.amount == l.amount && (s.unbalanced || at.repeats(old.place)) }); n >= 0 {
			l.ref = t.unmatched[n].ref
			copy(t.unmatched[1:], t.unmatched[:n]) // closes the gap from the front, where most matches are
			t.unmatched = t.unmatched[1:]
			continue
		}
		t.count++
		l.ref = numbered(identity, t.count)
		if !s.unbalanced {
			l.place = &at
		}
		if len(t.unmatched) > 0 {
			l.twin = t.unmatched[0].ref
		}
	}
	return lines
}
