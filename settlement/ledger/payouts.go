package ledger

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"iter"
	"slices"
	"sort"
)

// Payout is a payment that was recorded after it had left, without a request. The
// journal has its amount and reference.
type Payout struct {
	Entry   uint64    // of its transfer
	Account AccountID // that it was taken from; 0: only the journal knows
}

// Payouts yields the recorded payouts with an entry above after, oldest first.
func (l *Ledger) Payouts(after uint64) iter.Seq[Payout] {
	return func(yield func(Payout) bool) {
		before := sort.Search(l.payouts.len(), func(i int) bool { return l.payouts.get(i+1).Entry > after })
		for i := before + 1; i <= l.payouts.len(); i++ {
			if !yield(*l.payouts.get(i)) {
				return
			}
		}
	}
}

// addPayout lists a payout that was just booked. The row of a reference has no
// input, so that field carries the account into snapshots.
func (l *Ledger) addPayout(w *Withdraw, reference *keyRow) {
	account, _ := l.payer(w.Party, w.Name, w.Currency, 0)
	_, p := l.payouts.add()
	*p = Payout{Entry: reference.id, Account: account}
	if l.follows(RevisionDebts) {
		binary.LittleEndian.PutUint32(reference.input[:], uint32(account))
	}
	if l.Forgets() {
		reference.input[payoutMark] = 1
	}
}

// payoutMark is the byte of a reference's input that is 1 for a recorded payout, since the first Forget.
const payoutMark = 4

// isPayout reports whether a row of keys is the reference of a recorded payout. Before the first
// Forget, the row after a reference is the key of the command that booked it. If that confirmed a
// requested withdrawal, it has the withdrawal's id.
func (l *Ledger) isPayout(t *keyTable, i int) bool {
	row := t.rows.get(i)
	switch {
	case !bytes.HasPrefix(t.texts.text(row.texts, 0), []byte(referencePrefix+payout)):
		return false
	case t == &l.keys && l.Forgets():
		return row.input[payoutMark] == 1
	}
	return i < t.rows.len() && t.rows.get(i+1).id == 0
}

// restorePayouts finds the payouts among the keys.
func (l *Ledger) restorePayouts() {
	var found []Payout
	for _, t := range [...]*keyTable{&l.keys, &l.unsorted} {
		for i, row := range t.rows.all() {
			if l.isPayout(t, i) {
				found = append(found, Payout{Entry: row.id, Account: AccountID(binary.LittleEndian.Uint32(row.input[:]))})
			}
		}
	}
	slices.SortStableFunc(found, func(a, b Payout) int { return cmp.Compare(a.Entry, b.Entry) })
	for _, payout := range found {
		_, p := l.payouts.add()
		*p = payout
	}
}
