package ledger

import "crypto/sha256"

// BookOnce is a command that names what happened outside, a payment or a
// decision, and is refused if that was booked before, by whatever command and
// for whomever: keys (rule M7) are the callers', who can lose them or make new
// ones, but a payment has one reference for everybody.
//
// What was booked without BookOnce, by servers that did not know it, is not
// remembered.
//
// A correction has no reference, but two people, or one twice, may see to the same
// complaint: it is known by what it corrects, what it moves and why.
type BookOnce struct {
	Command Command // a Deposit, Mint, BuyStake, Bond, Withdraw, ConfirmWithdrawal, Correct or CorrectDeposit
}

func (c *BookOnce) Kind() CommandKind {
	if kind := typeOf(c.Command).once; kind != 0 {
		return kind
	}
	return KindBookOnce
}

// Fields lists the command within: whole, or by the hash of its input.
func (c *BookOnce) Fields(f *Fields) {
	if f.hashed {
		input := f.hash(c.Command)
		f.Raw("", input[:])
		return
	}
	kind, at := c.Command.Kind(), f.offset()
	Num(f, "kind", &kind)
	if f.In != nil {
		once := c.Kind()
		if kind > KindLast || commands[kind].once != once {
			f.fail("kind", at, "got %d, want one of %d", kind, bookedIn(once))
			return
		}
		c.Command = NewCommand(kind)
	}
	c.Command.Fields(f)
}

// bookedIn are the kinds that a kind of BookOnce can hold.
func bookedIn(once CommandKind) (kinds []CommandKind) {
	for kind := range commands {
		if commands[kind].once == once {
			kinds = append(kinds, CommandKind(kind))
		}
	}
	return kinds
}

// reference is what a command is booked under, and of what that is the name;
// what is "" for a command that names nothing outside.
func (l *Ledger) reference(cmd Command) (what, ref string) {
	switch c := cmd.(type) {
	case *Deposit:
		return "payment", c.Ref
	case *BuyStake:
		return "payment", c.Ref
	case *Bond:
		return "payment", c.Ref // "" from earnings
	case *Mint:
		return "decision", c.Ref
	case *Withdraw:
		return payout, c.Ref
	case *ConfirmWithdrawal:
		return payout, c.Ref
	case *Correct:
		same := *c
		same.Operator = ""
		input := l.inputOf(&same)
		return correction, string(input[:])
	case *CorrectDeposit:
		same := *c
		same.Operator = ""
		input := l.inputOf(&same)
		return correction, string(input[:])
	}
	return "", ""
}

const (
	correction = "correction"
	payout     = "payout"

	referencePrefix = "\xff"
)

func referenceKey(what, ref string) string {
	sum := sha256.Sum256([]byte(ref))
	return referencePrefix + what + string(sum[:])
}

// bookOnce keeps references as keys that no caller can use, for they aren't
// UTF-8. What was refused may be tried again.
func (l *Ledger) bookOnce(c *BookOnce) Result {
	what, ref := l.reference(c.Command)
	if what == "" {
		return refuse(CodeInvalid, "command: a %T has no reference", c.Command)
	}
	if l.confirmed(c.Command) {
		return typeOf(c.Command).keyed(l, c.Command) // says again what is so, and changes nothing
	}
	key := referenceKey(what, ref)
	if k, ok := l.lastingKey(key); ok {
		if what == correction {
			return refuse(CodeExists, "why: the same correction was made before, as entry %d: if it is meant once more, say so here", k.id)
		}
		return bookedBefore(what, ref, k)
	}
	first := l.entryCount + 1
	res := typeOf(c.Command).keyed(l, c.Command)
	if res.Code == CodeOK && ref != "" {
		row := keyRow{id: first}
		if w, ok := c.Command.(*Withdraw); ok && !l.isSale(w.Party, w.Currency) {
			l.addPayout(w, &row)
		}
		addKey(l, &l.keys, &row, key, "")
	}
	return res
}

// once calls book unless the reference was booked before. It is for commands that need no BookOnce.
func (l *Ledger) once(what, ref string, book func() Result) Result {
	key := referenceKey(what, ref)
	if k, booked := l.lastingKey(key); booked {
		return bookedBefore(what, ref, k)
	}
	row := keyRow{id: l.entryCount + 1}
	res := book()
	if res.Code == CodeOK {
		addKey(l, &l.keys, &row, key, "")
	}
	return res
}

// PaymentEntry returns the first entry of the payment that came in under a reference.
func (l *Ledger) PaymentEntry(ref string) (uint64, bool) {
	if k, ok := l.lastingKey(referenceKey("payment", ref)); ok {
		return k.id, true
	}
	return 0, false
}

func bookedBefore(what, ref string, k *keyRow) Result {
	return refuse(CodeExists, "ref: %s %s was booked before, as entry %d", what, quote(ref), k.id)
}

// confirmed says whether cmd confirms a withdrawal that it was confirmed as.
func (l *Ledger) confirmed(cmd Command) bool {
	c, ok := cmd.(*ConfirmWithdrawal)
	if !ok {
		return false
	}
	w, ok := l.Withdrawal(c.Withdrawal)
	return ok && w.State == WithdrawalConfirmed && w.Text == c.Ref
}
