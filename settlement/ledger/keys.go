package ledger

import "crypto/sha256"

// InputHash identifies the input of a command (rule M7): the SHA-256 of its
// kind and fields, each text preceded by its length.
type InputHash [32]byte

func (l *Ledger) inputOf(cmd Command) InputHash { return hashInput(&l.input, cmd) }

// hashInput uses the buffer of scratch.
func hashInput(scratch *Fields, cmd Command) InputHash {
	if c, ok := cmd.(*BookOnce); ok && c.Kind() == KindBookCorrection {
		cmd = c.Command // under whose key it may have been made by an older version
	}
	if c, ok := cmd.(*OpenLease); ok && c.Extra != (ExtraLimits{}) {
		// Servers pass MaxPerMs only while the offer prices the dimension. A repeat must match
		// the first request even if the offer has changed in between.
		same := *c
		for i := range same.Extra {
			same.Extra[i].MaxPerMs = 0
		}
		cmd = &same
	}
	scratch.hashed = true
	return scratch.hash(cmd)
}

// hash returns the hash of a command's input, and leaves f as it was.
func (f *Fields) hash(cmd Command) InputHash {
	at := len(f.Out)
	f.put(uint64(cmd.Kind()), 2)
	cmd.Fields(f)
	sum := sha256.Sum256(f.Out[at:])
	f.Out = f.Out[:at]
	return sum
}

// applyKeyed carries a command out at most once per key (rule M7). A success is
// remembered for ever, unless the command is brief (see Forget). A refusal has changed nothing, so it leaves the key unused;
// only before ReviseRules is it remembered too (see ForgetRefusals).
func (l *Ledger) applyKeyed(env *Envelope) Result {
	if n := len(env.Key); n == 0 || n > KeyBytesMax {
		return refuse(CodeInvalid, "key must be 1 to %d bytes, got %d", KeyBytesMax, n)
	}
	cmd := env.Command
	order, named := cmd.(*Order)
	if named {
		cmd = order.Command
	}
	if b, ok := cmd.(*BookOnce); typeOf(cmd).keyed == nil || ok && typeOf(b.Command).once == 0 {
		return refuse(CodeInvalid, "command: unknown type %T", cmd)
	}
	input := l.inputOf(cmd)
	key := l.scopeKey(giverOf(env.Command), env.Key)
	res, ok := l.earlierResult(key, &input)
	switch {
	case ok:
		return res
	case named:
		res = l.applyOrder(env.Key, order)
	default:
		res = l.applyUnnamed(env.Key, cmd)
	}
	if res.Code == CodeOK && !named && typeOf(cmd).brief && l.Forgets() {
		row := keyRowOf(&input, &res)
		addKey(l, &l.brief[0], &row, key.stored, res.Msg)
		return res
	}
	if res.Code == CodeOK || !l.follows(RevisionDebts) && res.Code != CodeWaiting {
		l.remember(key.stored, &input, &res)
	}
	return res
}

// RefusalKeptMs is for how long a refusal is remembered at least under its key
// before ReviseRules. No repeat of a call is under way for longer.
const RefusalKeptMs = 3_600_000

// refusalsFew is how many refusals a ledger keeps for good before it begins to
// forget any: most clusters never have more.
const refusalsFew = 1000

// ForgetRefusals forgets the refusals that were there at the ForgetRefusals
// before it: their keys are as good as new. It has no key itself, and does nothing
// sooner than RefusalKeptMs after the last. The leader proposes it when
// Ledger.RefusalsDue says so.
//
// Before the first one refusals are kept for good among the other keys, as by
// servers that don't know the command.
type ForgetRefusals struct{}

func (*ForgetRefusals) Kind() CommandKind { return KindForgetRefusals }

func (*ForgetRefusals) Fields(*Fields) {}

// keyRow is an idempotency key with what it was used for and what came of that.
type keyRow struct {
	input   InputHash
	texts   textRef // the key, Result.Msg
	id      uint64  // Result.ID
	hold    int64   // of the grant
	code    Code
	granted bool // the result has a grant, of lease id
}

// keyTable is a table of keys. Rows and texts are added and never change, so
// that a capture shares them; a table is dropped as a whole.
type keyTable struct {
	rows  narrow[keyRow]
	texts arena
	index index
	moved int // the first rows, which sortKeys has taken out
}

func (t *keyTable) capture() keyTable {
	return keyTable{rows: t.rows.view(), texts: t.texts.view(), moved: t.moved}
}

// keyNamed finds a key's row in a table. After ReviseRules it passes over the old
// refusals. Their rows stay, because leases refer to other rows by number.
func keyNamed[T string | []byte](l *Ledger, t *keyTable, key T) (*keyRow, bool) {
	i, ok := lookUp(l, &t.index, key, func(row int) []byte {
		if k := t.rows.get(row); row > t.moved && (k.code == CodeOK || !l.follows(RevisionDebts)) {
			return t.texts.from(k.texts)
		}
		return nil
	})
	if !ok {
		return nil, false
	}
	return t.rows.get(i), true
}

func addKey[T string | []byte](l *Ledger, t *keyTable, row *keyRow, key, msg T) {
	record := appendText(l.newRecord(), key)
	n := len(record)
	record = appendText(record, msg)
	i, k := t.rows.add()
	*k = *row
	k.texts = t.texts.add(record)
	t.index.add(l.hash(record[:n]), i)
}

// keyTables are all tables that a key can be in; it is in one.
func (l *Ledger) keyTables() [6]*keyTable {
	return [...]*keyTable{&l.keys, &l.refused[0], &l.refused[1], &l.unsorted, &l.brief[0], &l.brief[1]}
}

// lastingKey finds a key or a reference among those that don't expire.
func (l *Ledger) lastingKey(key string) (*keyRow, bool) {
	if k, ok := keyNamed(l, &l.keys, key); ok {
		return k, true
	}
	return keyNamed(l, &l.unsorted, key)
}

func keyRowOf(input *InputHash, res *Result) keyRow {
	row := keyRow{input: *input, id: res.ID, code: res.Code}
	if g := res.Lease; g != nil {
		row.granted, row.hold = true, g.Hold
	}
	return row
}

// remember keeps what came of a key: a success for ever, a refusal until it is
// forgotten.
func (l *Ledger) remember(key string, input *InputHash, res *Result) {
	row := keyRowOf(input, res)
	t := &l.keys
	switch {
	case res.Code == CodeOK:
	case l.turned == 0:
		l.refusals++
	default:
		t = &l.refused[0]
	}
	addKey(l, t, &row, key, res.Msg)
}

// remembered returns what came of the command under a stored key. All that a grant says
// beside its hold is the lease's own and never changes.
func (l *Ledger) remembered(stored, key string, input *InputHash) (_ Result, ok bool) {
	for _, t := range l.keyTables() {
		k, ok := keyNamed(l, t, stored)
		switch {
		case !ok:
			continue
		case k.input != *input:
			return refuse(CodeConflict, "key %q was used before with another input", key), true
		case k.granted:
			return l.granted(LeaseID(k.id), k.hold), true
		}
		return Result{Code: k.code, Msg: string(t.texts.text(k.texts, 1)), ID: k.id}, true
	}
	if id := l.orders.byKey[stored]; id != 0 {
		if hashInput(new(Fields), l.orders.rows.get(int(id)).Command) != *input {
			return refuse(CodeConflict, "key %q was used before with another input", key), true
		}
		return l.waitingResult(id), true
	}
	return Result{}, false
}

// forgetRefusals drops the older refusals, all at once, and begins anew with the
// newer: so none is gone before it is RefusalKeptMs old, and no command waits
// for many.
func (l *Ledger) forgetRefusals(key string, _ *ForgetRefusals) Result {
	if key != "" {
		return refuse(CodeInvalid, "key must be empty for what forgets refusals, got %s", quote(key))
	}
	if l.turned == 0 || l.now >= later(l.turned, RefusalKeptMs) {
		l.turned = l.now
		l.refused[0], l.refused[1] = keyTable{}, l.refused[0]
	}
	return Result{}
}

// RefusalsDue returns when a ForgetRefusals next has something to do; false if
// there is nothing to forget.
func (l *Ledger) RefusalsDue() (Time, bool) {
	if l.turned == 0 {
		return l.now, l.refusals >= refusalsFew && !l.follows(RevisionDebts)
	}
	return later(l.turned, RefusalKeptMs), l.refused[0].rows.len()+l.refused[1].rows.len() > 0
}

// RefusalsForgotten says whether refusals were ever forgotten: every server of
// the cluster knows how, then.
func (l *Ledger) RefusalsForgotten() bool { return l.turned != 0 }
