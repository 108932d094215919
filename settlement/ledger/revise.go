package ledger

// ReviseRules switches the ledger to the rules that older servers don't have:
//
//   - a refusal is not remembered under its key (rule M7);
//   - holds shrink when leases share little money (rule M5);
//   - a deposit that was spent can be taken back, as a debt (rule M9);
//   - the reference of a recorded payout remembers who was paid.
//
// These change what existing commands do. So the leader proposes ReviseRules only
// once every server knows it, and the commands before it in a journal replay under
// the old rules. It has no key and makes no entry; a second one changes nothing.
type ReviseRules struct{}

func (*ReviseRules) Kind() CommandKind { return KindReviseRules }

func (*ReviseRules) Fields(*Fields) {}

func (l *Ledger) reviseRules(key string, _ *ReviseRules) Result {
	if key != "" {
		return refuse(CodeInvalid, "key must be empty for a revision of the rules, got %s", quote(key))
	}
	l.revised, l.refused = true, [2]keyTable{}
	return Result{}
}

// Revised says whether a ReviseRules was applied.
func (l *Ledger) Revised() bool { return l.revised }

// SecondRevision includes ReviseRules, is proposed in the same way, and adds these rules:
//
//   - each giver of commands has idempotency keys of its own (rule M7);
//   - nobody can claim the withdrawal of a party that has a debt or an open dispute (rule M15);
//   - a remedy is at most what the customer has paid for the lease (rule F4).
//
// Its amendment is a kind of its own, KindAmendedRevision, which may follow the unamended one:
//
//   - a fine falls due only at its current end (rule F5). Without the amendment, a Tick also sees
//     the ends that a fine had before an approval, an appeal or a void. No snapshot has those
//     ends, so a restored ledger may end fines in another order.
//
// A second amendment, KindHoldingRevision, includes the first:
//
//   - suppliers' earnings from money that can be or was taken back are held (rule M18);
//   - a new host inherits the worst faults and the quarantine of its supplier's retired hosts (rule H2).
type SecondRevision struct {
	Unamended    bool // as servers that don't know KindAmendedRevision apply it
	WithoutHolds bool // as servers that don't know KindHoldingRevision apply it
}

func (c *SecondRevision) Kind() CommandKind {
	switch {
	case c.Unamended:
		return KindSecondRevision
	case c.WithoutHolds:
		return KindAmendedRevision
	}
	return KindHoldingRevision
}

func (*SecondRevision) Fields(*Fields) {}

func (l *Ledger) secondRevision(key string, c *SecondRevision) Result {
	res := l.reviseRules(key, nil)
	if res.Code == CodeOK && !l.revisedTwice {
		l.revisedTwice = true
		l.orders.shared = l.OrderCount()
	}
	if res.Code == CodeOK && !c.Unamended && !l.amended {
		l.amended = true
		l.due = l.currentlyDue()
	}
	if res.Code == CodeOK && c.Kind() == KindHoldingRevision {
		l.holdsEarnings = true
	}
	return res
}

// RevisedTwice reports whether a SecondRevision was applied.
func (l *Ledger) RevisedTwice() bool { return l.revisedTwice }

// Amended reports whether a SecondRevision with its amendment was applied.
func (l *Ledger) Amended() bool { return l.amended }

// HoldsEarnings reports whether a SecondRevision with both amendments was applied.
func (l *Ledger) HoldsEarnings() bool { return l.holdsEarnings }
