package ledger

import "strings"

// A pool's memo is a line of text that only the holder of a slot can change, and that outlives
// every task (rule S6). A database names there the copies that have all of its transactions.

// MemoBytesMax bounds a memo.
const MemoBytesMax = 255

// Memo is a pool's memo.
type Memo struct {
	Version uint64 // counts its changes
	Text    string
}

// Fields lists what a snapshot has of it.
func (m *Memo) Fields(f *Fields) {
	Num(f, "memo_version", &m.Version)
	f.Text("memo", &m.Text)
}

// memoRow is a Memo within a pool's row. The arena of texts would keep every old version.
type memoRow struct {
	version uint64
	length  uint8
	text    [MemoBytesMax]byte
}

func (m *Memo) row() memoRow {
	r := memoRow{version: m.Version}
	r.length = uint8(copy(r.text[:], m.Text))
	return r
}

func (r *memoRow) memo() Memo { return Memo{r.version, string(r.text[:r.length])} }

// ValidMemo reports whether text is short enough, and printable ASCII.
func ValidMemo(text string) bool {
	return len(text) <= MemoBytesMax && !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r > '~' })
}

// SetMemo replaces version After of the memo of a lease's pool, if the lease holds a slot under
// Epoch. So a command that comes late or twice changes nothing. Result.ID is the new version.
type SetMemo struct {
	Lease LeaseID
	Epoch uint32
	After uint64
	Text  string
}

// Kind implements Command.
func (*SetMemo) Kind() CommandKind { return KindSetMemo }

// Fields implements Command.
func (c *SetMemo) Fields(f *Fields) {
	Num(f, "lease", &c.Lease)
	Num(f, "epoch", &c.Epoch)
	Num(f, "after", &c.After)
	f.Text("text", &c.Text)
}

func (l *Ledger) setMemo(c *SetMemo) Result {
	at, ok := l.Place(c.Lease)
	switch {
	case !ValidMemo(c.Text):
		return refuse(CodeInvalid, "text must be at most %d characters of printable ASCII, got %.40q", MemoBytesMax, c.Text)
	case !ok:
		return refuse(CodeNotFound, "lease %d not found", c.Lease)
	case at.Slot == 0 || at.Epoch != c.Epoch || at.Suspended:
		return refuse(CodeForbidden, "lease %d holds no slot under epoch %d", c.Lease, c.Epoch)
	case at.MemoVersion != c.After:
		return refuse(CodeForbidden, "the memo is at version %d, not %d", at.MemoVersion, c.After)
	}
	next := Memo{c.After + 1, c.Text}
	l.pools.edit(int(at.Pool)).memo = next.row()
	return Result{ID: next.Version}
}
