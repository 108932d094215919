package ledger

import (
	"fmt"
	"math"
	"slices"
)

// A restored backup, or the log of a minority, lacks the newest part of the history. Hosts, banks
// and customers still know the numbers that were given out in that part. So a recovery skips every
// number that can have been given out since, and holds payouts until an operator has checked what
// was lost (rule M16).

// StartRecovery is the first command after a restore, or after the loss of a majority.
type StartRecovery struct {
	Server string // that restored or was recovered
	Backup bool   // false: the majority was lost
	Since  Time   // of the last command that wasn't lost
	At     Time   // by that server's clock, which the ledger's time follows only later
}

// Kind implements Command.
func (*StartRecovery) Kind() CommandKind { return KindStartRecovery }

// Fields implements Command.
func (c *StartRecovery) Fields(f *Fields) {
	f.Text("server", &c.Server)
	f.Bool("backup", &c.Backup)
	Num(f, "since", &c.Since)
	Num(f, "at", &c.At)
}

// Skip says that the numbers above Last, up to and including Through, aren't used.
type Skip struct{ Last, Through uint32 }

func (s *Skip) fields(f *Fields, name string) {
	Num(f, name+".last", &s.Last)
	Num(f, name+".through", &s.Through)
}

// Recovery is the entry of a StartRecovery, and a row of the table of recoveries.
type Recovery struct {
	StartRecovery
	Leases, Withdrawals, Invoices, Epochs Skip
}

// Kind implements Fact.
func (*Recovery) Kind() EntryKind { return EntryRecoveryStarted }

// Fields implements Fact.
func (r *Recovery) Fields(f *Fields) {
	r.StartRecovery.Fields(f)
	r.Leases.fields(f, "leases")
	r.Withdrawals.fields(f, "withdrawals")
	r.Invoices.fields(f, "invoices")
	r.Epochs.fields(f, "epochs")
}

// ConfirmRecovery says that an operator has checked what was lost. It lets payouts go on.
type ConfirmRecovery struct{ Why string }

// Kind implements Command.
func (*ConfirmRecovery) Kind() CommandKind { return KindConfirmRecovery }

// Fields implements Command.
func (c *ConfirmRecovery) Fields(f *Fields) { f.Text("why", &c.Why) }

// A recovery skips a reserve for bursts, and more for each second since the last command that it
// has. So a second restore of the same backup also skips what was given out after the first.
// Leases get ten times as many.
const (
	skipReserve   = 100_000
	skipPerSecond = 10
	skipForLeases = 10
)

// skipAfter returns the skip of n numbers, or of half of those that are left if that is less.
func skipAfter(last int, n uint64) Skip {
	return Skip{Last: uint32(last), Through: uint32(uint64(last) + min(n, (math.MaxUint32-uint64(last))/2))}
}

func (c *StartRecovery) validate() (Result, bool) {
	var ck check
	ck.text("server", c.Server, NomadNameBytesMax)
	ck.within("since", uint64(c.Since), 0, uint64(timeMax))
	ck.within("at", uint64(c.At), 0, uint64(timeMax))
	return ck.result()
}

func (l *Ledger) startRecovery(c *StartRecovery) Result {
	if res, ok := c.validate(); !ok {
		return res
	}
	n := skipReserve + skipPerSecond*uint64(max(c.At-c.Since, 0))/1000
	// Epochs are skipped too. A host may hold one from the lost history, and if that number were given out again, two tasks
	// would be acknowledged for one slot.
	epoch := l.firstEpoch()
	for _, p := range l.pools.all() {
		epoch = max(epoch, p.epoch)
	}
	r := Recovery{StartRecovery: *c, Leases: skipAfter(l.leases.last(), skipForLeases*n), Withdrawals: skipAfter(l.withdrawals.last(), n),
		Invoices: skipAfter(l.invoices.rows.last(), n), Epochs: skipAfter(int(epoch), n)}
	l.addRecovery(r)
	l.payoutsHeld = true
	for id := range l.pools.all() {
		// Members take the memo only if its version is above theirs. The holder then writes its own again.
		p := l.pools.edit(id)
		p.epoch = r.Epochs.Through
		p.memo.version += n
	}
	// All sessions end, because a session that was revoked in the lost history would otherwise be valid again.
	l.web.remove(func(*WebSession) bool { return true })
	l.note(&r)
	return Result{ID: uint64(len(l.recoveries))}
}

// addRecovery stores a recovery, and puts its gaps into every table that goes by their numbers.
func (l *Ledger) addRecovery(r Recovery) {
	l.recoveries = append(slices.Clip(l.recoveries), r)
	skip := func(n numbering, s Skip) numbering { return n.skip(int(s.Last), int(s.Through)) }
	l.withdrawals.gaps = skip(l.withdrawals.gaps, r.Withdrawals)
	l.invoices.rows.gaps = skip(l.invoices.rows.gaps, r.Invoices)
	leases := skip(l.leases.gaps, r.Leases)
	for _, gaps := range []*numbering{&l.leases.gaps, &l.leaseTerms.gaps, &l.lists.next.gaps, &l.lists.prev.gaps, &l.running.links.gaps,
		&l.lists.open.gaps, &l.pending.gaps, &l.hasExtra.gaps} {
		*gaps = leases
	}
}

func (l *Ledger) confirmRecovery(c *ConfirmRecovery) Result {
	var ck check
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	if !l.payoutsHeld {
		return refuse(CodeNotFound, "no recovery waits for its confirmation")
	}
	l.payoutsHeld = false
	return Result{}
}

// LastRecovery returns the newest recovery; false if there was none.
func (l *Ledger) LastRecovery() (Recovery, bool) {
	if len(l.recoveries) == 0 {
		return Recovery{}, false
	}
	return l.recoveries[len(l.recoveries)-1], true
}

// PayoutsHeld reports whether a recovery waits for its confirmation.
func (l *Ledger) PayoutsHeld() bool { return l.payoutsHeld }

// checkNotHeld refuses what could pay out money that has left already, or send it to the wrong owner.
func (l *Ledger) checkNotHeld() Result {
	if l.payoutsHeld {
		return refuse(CodeInsufficient, "payouts are on hold: the ledger was recovered, and an operator has yet to confirm that with `joule operator recovery confirm`")
	}
	return Result{}
}

// firstEpoch returns the epoch after which those of a new pool begin.
func (l *Ledger) firstEpoch() uint32 {
	r, _ := l.LastRecovery()
	return r.Epochs.Through
}

// beforeRecovery reports whether a lease and an epoch are from before the last recovery.
func (l *Ledger) beforeRecovery(id LeaseID, epoch uint32) bool {
	r, _ := l.LastRecovery()
	return id <= LeaseID(r.Leases.Last) && epoch <= r.Epochs.Through
}

// LostEpoch reports whether a member can have got its newest epoch in a lost part of the history.
func (l *Ledger) LostEpoch(id LeaseID, epoch uint32) bool {
	if epoch == 0 || !l.beforeRecovery(id, epoch) {
		return false
	}
	at, _ := l.Place(id)
	return at.Pool != 0 && epoch > at.Last
}

// restoreRecoveries must run before the tables of leases, withdrawals and invoices are restored. They find a row by its
// number less the skipped ones, so without the gaps every later row would get the wrong number.
func (l *Ledger) restoreRecoveries(st *State) error {
	var before Recovery
	for i, r := range st.Recoveries {
		follows := func(s, earlier Skip) bool { return earlier.Through <= s.Last && s.Last <= s.Through }
		if _, ok := r.validate(); !ok || !follows(r.Leases, before.Leases) || !follows(r.Withdrawals, before.Withdrawals) ||
			!follows(r.Invoices, before.Invoices) || !follows(r.Epochs, before.Epochs) {
			return fmt.Errorf("restore recovery %d: %+v", i+1, r)
		}
		l.addRecovery(r)
		before = r
	}
	if st.PayoutsHeld && len(st.Recoveries) == 0 {
		return fmt.Errorf("restore recoveries: payouts_held is %v without one", st.PayoutsHeld)
	}
	l.payoutsHeld = st.PayoutsHeld
	return nil
}

// NextLease returns the first number above after that no recovery has skipped.
func (l *Ledger) NextLease(after LeaseID) LeaseID { return LeaseID(l.leases.next(uint64(after))) }

// NextWithdrawal is NextLease for withdrawals.
func (l *Ledger) NextWithdrawal(after WithdrawalID) WithdrawalID {
	return WithdrawalID(l.withdrawals.next(uint64(after)))
}

// NextInvoice is NextLease for invoices.
func (l *Ledger) NextInvoice(after InvoiceID) InvoiceID {
	return InvoiceID(l.invoices.rows.next(uint64(after)))
}
