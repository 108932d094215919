package ledger

import (
	"bytes"
	"encoding/binary"
	"iter"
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
	if l.revised {
		binary.LittleEndian.PutUint32(reference.input[:], uint32(account))
	}
}

// restorePayouts finds the payouts among the keys. The row after a reference is the
// key of the command that booked it. If that confirmed a requested withdrawal, it has
// the withdrawal's id, and the reference is left out.
func (l *Ledger) restorePayouts() {
	prefix := []byte(referencePrefix + payout)
	for i := 1; i < l.keys.rows.len(); i++ {
		row := l.keys.rows.get(i)
		if bytes.HasPrefix(l.keys.texts.text(row.texts, 0), prefix) && l.keys.rows.get(i+1).id == 0 {
			_, p := l.payouts.add()
			*p = Payout{Entry: row.id, Account: AccountID(binary.LittleEndian.Uint32(row.input[:]))}
		}
	}
}
