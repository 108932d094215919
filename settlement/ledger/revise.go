package ledger

import "fmt"

// Revision numbers the changes to what existing commands do. Each includes the lower ones. The leader
// proposes a revision only once every server knows it, and the commands before it in a journal replay
// under the old rules. Its command has no key and makes no entry, and a repeat changes nothing.
type Revision uint8

// The revisions. Replicated numbers: append only.
const (
	// RevisionDebts has these rules:
	//   - a refusal is not remembered under its key (rule M7);
	//   - holds shrink when leases share little money (rule M5);
	//   - a deposit that was spent can be taken back, as a debt (rule M9);
	//   - the reference of a recorded payout remembers who was paid.
	RevisionDebts Revision = 1

	// RevisionScopedKeys adds these:
	//   - each giver of commands has idempotency keys of its own (rule M7);
	//   - nobody can claim the withdrawal of a party that has a debt or an open dispute (rule M15);
	//   - a remedy is at most what the customer has paid for the lease (rule F4).
	RevisionScopedKeys Revision = 2

	// RevisionFineOrder lets a fine fall due only at its current end (rule F5). Before it, a Tick also
	// sees the ends that a fine had before an approval, an appeal or a void. No snapshot has those
	// ends, so a restored ledger may end fines in another order.
	RevisionFineOrder Revision = 3

	// RevisionHolds adds these:
	//   - suppliers' earnings from money that can be or was taken back are held (rule M18);
	//   - a new host inherits the worst faults and the quarantine of its supplier's retired hosts (rule H2).
	RevisionHolds Revision = 4

	// RevisionDollars adds these:
	//   - earnings are held when the customer is charged, even if they are converted later (rule M18);
	//   - a debt can't be written off as far as the customer's holds and withdrawals can repay it (rule M9);
	//   - a command that releases held money needs the same approval as one that moves it (rule O2);
	//   - suppliers can be paid in USD (rule M19) or suspended (rule H7), and a standby can have a cap (rule U10).
	RevisionDollars Revision = 5

	// RevisionClaims makes a supplier's USD independent of the order of sales, holds, corrections and fines (rule M20).
	RevisionClaims Revision = 6

	// RevisionUndo adds these, so that a voided fine or a returned payout leaves no trace (rule M20):
	//   - new payouts and corrections wait while an overdrawn claim has an open fine or payout;
	//   - JOULE that comes back first pays the fines that were issued meanwhile (rule F4);
	//   - a fine counts towards the day's cap with its amount, and not with what it has found;
	//   - no open fine or payout counts in a price that the ledger fixes.
	//
	// It also adds the reason CloseUnwanted.
	RevisionUndo Revision = 7

	// RevisionLast is the newest revision that this version knows.
	RevisionLast = RevisionUndo
)

var revisionKinds = [RevisionLast + 1]CommandKind{
	RevisionDebts:      KindReviseRules,
	RevisionScopedKeys: KindSecondRevision,
	RevisionFineOrder:  KindAmendedRevision,
	RevisionHolds:      KindHoldingRevision,
	RevisionDollars:    KindDollarRevision,
	RevisionClaims:     KindClaimsRevision,
	RevisionUndo:       KindUndoRevision,
}

// Command returns the command that brings a ledger to the revision.
func (r Revision) Command() Command { return NewCommand(revisionKinds[r]) }

// ReviseRules is the command of RevisionDebts.
type ReviseRules struct{}

func (*ReviseRules) Kind() CommandKind { return KindReviseRules }

func (*ReviseRules) Fields(*Fields) {}

// SecondRevision is the command of every later revision. Each has a kind of its own, so no field is encoded.
type SecondRevision struct {
	Unamended    bool     // the same as Number: RevisionScopedKeys
	WithoutHolds bool     // the same as Number: RevisionFineOrder
	Number       Revision // from RevisionScopedKeys on; 0: RevisionLast
}

func (c *SecondRevision) revision() Revision {
	switch {
	case c.Unamended:
		return RevisionScopedKeys
	case c.WithoutHolds:
		return RevisionFineOrder
	case c.Number < RevisionScopedKeys || c.Number > RevisionLast:
		return RevisionLast
	}
	return c.Number
}

func (c *SecondRevision) Kind() CommandKind { return revisionKinds[c.revision()] }

func (*SecondRevision) Fields(*Fields) {}

func (l *Ledger) reviseRules(key string, _ *ReviseRules) Result { return l.revise(key, RevisionDebts) }

func (l *Ledger) secondRevision(key string, c *SecondRevision) Result {
	return l.revise(key, c.revision())
}

func (l *Ledger) revise(key string, to Revision) Result {
	if key != "" {
		return refuse(CodeInvalid, "key must be empty for a revision of the rules, got %s", quote(key))
	}
	l.refused = [2]keyTable{}
	// A cluster can skip releases, so each revision on the way converts the state in its turn. Later rules rely on those
	// conversions.
	for l.revision < to {
		l.revision++
		switch l.revision {
		case RevisionScopedKeys:
			l.orders.shared = l.OrderCount()
		case RevisionFineOrder:
			l.due = l.currentlyDue()
		case RevisionDollars:
			l.holdUnconverted()
		case RevisionClaims:
			l.adoptClaims()
		}
	}
	return Result{}
}

// Revision returns the revision whose rules are in force, or 0 before the first.
func (l *Ledger) Revision() Revision { return l.revision }

// follows reports whether a revision's rules are in force. The code of the earlier rules must stay, because a server that
// replays older commands under newer rules would get other digests than the journal has.
func (l *Ledger) follows(r Revision) bool { return l.revision >= r }

// checkFollows refuses a command whose state only the snapshots of a later revision can hold.
func (l *Ledger) checkFollows(r Revision) Result {
	if l.follows(r) {
		return Result{}
	}
	return refuse(CodeForbidden, "this needs revision %d of the rules, which begins once every server is upgraded", r)
}

// Revised reports whether the ledger follows RevisionDebts.
func (l *Ledger) Revised() bool { return l.follows(RevisionDebts) }

// RevisedTwice reports whether the ledger follows RevisionScopedKeys.
func (l *Ledger) RevisedTwice() bool { return l.follows(RevisionScopedKeys) }

// Amended reports whether the ledger follows RevisionFineOrder.
func (l *Ledger) Amended() bool { return l.follows(RevisionFineOrder) }

// HoldsEarnings reports whether the ledger follows RevisionHolds.
func (l *Ledger) HoldsEarnings() bool { return l.follows(RevisionHolds) }

// stateOfRevision writes a flag for each of the first four revisions, and the number of a later one.
func (l *Ledger) stateOfRevision(st *State) {
	st.Revised, st.RevisedTwice, st.Amended, st.HoldsEarnings = l.Revised(), l.RevisedTwice(), l.Amended(), l.HoldsEarnings()
	st.SharedKeyOrders = l.orders.shared
	if l.revision > RevisionHolds {
		st.LaterRevision = l.revision
	}
}

func (l *Ledger) restoreRevision(st *State) error {
	flags := []bool{st.Revised, st.RevisedTwice, st.Amended, st.HoldsEarnings, st.LaterRevision != 0}
	for i, applied := range flags {
		if !applied {
			continue
		}
		if int(l.revision) != i {
			return fmt.Errorf("restore ledger: revision %d without revision %d", i+1, l.revision+1)
		}
		l.revision++
	}
	if st.LaterRevision != 0 {
		if st.LaterRevision <= RevisionHolds || st.LaterRevision > RevisionLast {
			return fmt.Errorf("restore ledger: later revision is %d, want %d to %d", st.LaterRevision, RevisionHolds+1, RevisionLast)
		}
		l.revision = st.LaterRevision
	}
	if !st.RevisedTwice && st.SharedKeyOrders > 0 || uint64(st.SharedKeyOrders) > st.Orders.Count {
		return fmt.Errorf("restore ledger: revision %d after %d of %d orders", l.revision, st.SharedKeyOrders, st.Orders.Count)
	}
	l.orders.shared = st.SharedKeyOrders
	return nil
}
