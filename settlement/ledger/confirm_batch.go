package ledger

import "slices"

// BatchWithdrawalsMax is how many withdrawals one ConfirmBatch may name.
const BatchWithdrawalsMax = 1000

// ConfirmBatch confirms withdrawals that one outside payment paid: all of them or
// none. The reference is booked once, as by BookOnce. To add withdrawals to a payment
// that is booked, the batch also names one that was confirmed with it.
type ConfirmBatch struct {
	Withdrawals []WithdrawalID
	Ref         string
}

func (*ConfirmBatch) Kind() CommandKind { return KindConfirmBatch }

func (c *ConfirmBatch) Fields(f *Fields) {
	listOf(f, "withdrawals", &c.Withdrawals, func(id *WithdrawalID, f *Fields) { Num(f, "id", id) })
	f.Text("ref", &c.Ref)
}

// confirmBatch returns the first withdrawal as Result.ID; restorePayouts relies on it.
func (l *Ledger) confirmBatch(c *ConfirmBatch) Result {
	var ck check
	ck.within("number of withdrawals", uint64(len(c.Withdrawals)), 1, BatchWithdrawalsMax)
	ck.text("ref", c.Ref, RefBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	// All withdrawals are checked before the first is confirmed. The ledger can't roll a command back, so a later refusal
	// would leave a part of the batch confirmed.
	extends := false
	for i, id := range c.Withdrawals {
		if slices.Contains(c.Withdrawals[:i], id) {
			return refuse(CodeInvalid, "withdrawals must differ, got %d twice", id)
		}
		if w, ok := l.Withdrawal(id); ok && w.State == WithdrawalOpen {
			continue
		}
		// This changes nothing for a withdrawal that isn't open.
		if res := l.endWithdrawal(id, WithdrawalConfirmed, c.Ref); res.Code != CodeOK {
			return res
		}
		extends = true
	}
	key := referenceKey(payout, c.Ref)
	if k, booked := l.lastingKey(key); booked && !extends {
		return bookedBefore(payout, c.Ref, k)
	} else if !booked {
		addKey(l, &l.keys, &keyRow{id: l.entryCount + 1}, key, "")
	}
	for _, id := range c.Withdrawals {
		l.endWithdrawal(id, WithdrawalConfirmed, c.Ref)
	}
	return Result{ID: uint64(c.Withdrawals[0])}
}
