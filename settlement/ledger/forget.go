package ledger

// The ledger forgets what no rule can refer to any more, so that its memory depends on the last
// weeks' work and not on its age (rule M17). The journal keeps everything.

const (
	// KeptMsMin is how long a closed lease is kept at least.
	KeptMsMin = 35 * dayMs
	// BriefKeyMs is how long the key of a brief command is kept at least. It goes within twice that time.
	BriefKeyMs = dayMs
	// forgetMax bounds how many leases, keys or rates one Forget looks at. Commands are applied one at a time, so a whole
	// round at once would hold up every usage record and failover.
	forgetMax = 4096
)

// Forget does a bounded part of the daily work of forgetting, or nothing if none is due. It has no
// key, and moves no money. The leader proposes it when Ledger.ForgetDue says so, once every server
// knows it: before the first Forget, the ledger keeps everything, as older servers do.
// It is a command so that all servers forget at the same point of the log. Otherwise one could pay a late record that
// another refuses.
type Forget struct{}

// Kind implements Command.
func (*Forget) Kind() CommandKind { return KindForget }

// Fields implements Command.
func (*Forget) Fields(*Fields) {}

// Forgetting is how far the ledger has got with it.
type Forgetting struct {
	Turned     Time    // when the last daily round began; 0: the ledger keeps everything
	Next       LeaseID // where that round goes on; 0: it is over
	ManualRate NUSD    // the last forgotten rate that was set by hand, else the first rate
}

// Fields implements Lister.
func (p *Forgetting) Fields(f *Fields) {
	Num(f, "forgetting.turned", &p.Turned)
	Num(f, "forgetting.next", &p.Next)
	Num(f, "forgetting.manual_rate", &p.ManualRate)
}

// Forgets reports whether a Forget was applied.
func (l *Ledger) Forgets() bool { return l.forgetting.Turned != 0 }

// ForgetDue returns when a Forget next has something to do; false for a ledger without work.
func (l *Ledger) ForgetDue() (Time, bool) {
	switch {
	case l.forgetting.Next != 0:
		return l.now, true
	case l.Forgets():
		return later(l.forgetting.Turned, BriefKeyMs), true
	case len(l.rates) == 0: // no lease opens without one
		return 0, false
	}
	return later(l.rates[0].Set, BriefKeyMs), true
}

// KeptMs returns how long a closed lease is kept: until its evidence is void, and a fine for it can
// have been proposed and appealed.
func (l *Ledger) KeptMs() uint64 {
	return max(KeptMsMin, l.policy.Stake.UnbondMs+2*l.policy.Fines.AppealMs)
}

func (l *Ledger) outlived(t Time) bool { return uint64(l.now-t) >= l.KeptMs() }

func (l *Ledger) forget(key string, _ *Forget) Result {
	switch {
	case key != "":
		return refuse(CodeInvalid, "key must be empty for what forgets, got %s", quote(key))
	case !l.follows(RevisionScopedKeys) || l.now == 0:
		return refuse(CodeForbidden, "the ledger forgets only after the second revision of its rules")
	case l.forked:
		return refuse(CodeForbidden, "a fork of the ledger can't forget")
	}
	if !l.Forgets() || l.now >= later(l.forgetting.Turned, BriefKeyMs) {
		l.beginRound()
	}
	switch {
	case l.forgetting.Next == 0:
	case l.unsorted.rows.len() > 0: // it tells keys by their leases and rates
		l.sortKeys()
	case l.hasOldRates():
		l.forgetRates()
	default:
		l.forgetLeases()
	}
	return Result{}
}

// beginRound drops the older brief keys and the holds that have ended, all at once.
func (l *Ledger) beginRound() {
	if !l.Forgets() {
		l.unsorted, l.keys = l.keys, keyTable{}
	}
	l.forgetting.Turned, l.forgetting.Next = l.now, 1
	// Brief keys live for two rounds. With one, a key that was stored just before a round would go at once, and a retry of
	// its command would be applied again.
	l.brief[0], l.brief[1] = keyTable{}, l.brief[0]
	l.earningsHolds = l.allHolds(l.now)
}

// sortKeys goes through the keys from before the first Forget. Old refusals go, and so do the keys
// that opened a lease or proposed a rate. Nothing says who gave the others, so they stay.
func (l *Ledger) sortKeys() {
	t := &l.unsorted
	for end := min(t.moved+forgetMax, t.rows.len()); t.moved < end; t.moved++ {
		row := *t.rows.get(t.moved + 1)
		key, msg := t.texts.text(row.texts, 0), t.texts.text(row.texts, 1)
		if l.isPayout(t, t.moved+1) {
			row.input[payoutMark] = 1
		}
		used, brief := l.briefSince(&row)
		switch {
		case row.code != CodeOK:
			l.refusals--
		case !brief:
			addKey(l, &l.keys, &row, key, msg)
		case l.now < later(used, BriefKeyMs):
			addKey(l, &l.brief[0], &row, key, msg)
		}
	}
	if t.moved == t.rows.len() {
		*t = keyTable{}
	}
}

// briefSince returns when a key opened a lease or proposed a rate; false if it did something else.
func (l *Ledger) briefSince(k *keyRow) (Time, bool) {
	if le, ok := l.leaseRow(LeaseID(k.id)); ok && k.granted {
		return le.Opened, l.leaseTerms.get(int(k.id)).input == k.input
	}
	rate, ok := l.RateByID(RateID(k.id))
	return rate.Set, ok && rate.Proposed && l.inputOf(&ProposeRate{NUSDPerJoule: rate.NUSDPerJoule}) == k.input
}
