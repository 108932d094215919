package ledger

import (
	"cmp"
	"container/heap"
	"slices"
)

// tickMax bounds how much falls due in one Tick; the next goes on.
const tickMax = 1024

// dueItem is something that happens by a Tick at a time. Items fall due in the
// order of (at, kind, id) (rule F5).
type dueItem struct {
	at   Time
	kind uint8
	id   uint32
}

const (
	dueUnbonding = 1
	dueFine      = 2
)

// Tick does what is due by ledger time (rule F5): unbondings that mature,
// fines that become final, proposals that lapse, in the order of (expiry,
// kind, id), and conversions that wait for nothing any more; a bounded number
// of them. It also deletes expired web sessions.
// It has no key. The leader proposes it when Ledger.NextDue says so.
type Tick struct{}

func (*Tick) Kind() CommandKind { return KindTick }

func (*Tick) Fields(*Fields) {}

func (a dueItem) compare(b dueItem) int {
	return cmp.Or(cmp.Compare(a.at, b.at), cmp.Compare(a.kind, b.kind), cmp.Compare(a.id, b.id))
}

// dueHeap has the first to fall due on top. Before RevisionFineOrder, it also
// keeps the ends that fines had earlier.
type dueHeap []dueItem

func (h *dueHeap) push(x dueItem) { heap.Push(h, x) }

func (h *dueHeap) pop() dueItem { return heap.Pop(h).(dueItem) }

// Len, Less, Swap, Push and Pop are what container/heap asks for.
func (h dueHeap) Len() int           { return len(h) }
func (h dueHeap) Less(i, j int) bool { return h[i].compare(h[j]) < 0 }
func (h dueHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *dueHeap) Push(x any)        { *h = append(*h, x.(dueItem)) }
func (h *dueHeap) Pop() any {
	last := len(*h) - 1
	x := (*h)[last]
	*h = (*h)[:last]
	return x
}

// currentlyDue returns one item for each open unbonding and fine, as a restore does. The items are
// sorted, and so form a heap.
func (l *Ledger) currentlyDue() dueHeap {
	var due dueHeap
	for _, u := range l.unbondings.all() {
		if !u.Ended {
			due = append(due, dueItem{at: u.Matures, kind: dueUnbonding, id: uint32(u.ID)})
		}
	}
	for _, f := range l.fines.all() {
		if f.State <= FineAppealed {
			due = append(due, dueItem{at: f.Ends, kind: dueFine, id: uint32(f.ID)})
		}
	}
	slices.SortFunc(due, dueItem.compare)
	return due
}

// cancelEnd takes an open fine out of the heap. It must precede a change of the fine's end.
func (l *Ledger) cancelEnd(f *Fine) {
	if l.follows(RevisionFineOrder) {
		heap.Remove(&l.due, slices.Index(l.due, dueItem{at: f.Ends, kind: dueFine, id: uint32(f.ID)}))
	}
}

// tick does what is due (rule F5).
func (l *Ledger) tick(key string, _ *Tick) Result {
	if key != "" {
		return refuse(CodeInvalid, "key must be empty for a tick, got %s", quote(key))
	}
	for n := 0; n < tickMax && len(l.due) > 0 && l.due[0].at <= l.now; n++ {
		switch item := l.due.pop(); item.kind {
		case dueUnbonding:
			l.matureUnbonding(UnbondingID(item.id))
		case dueFine:
			l.fineDue(FineID(item.id))
		}
	}
	l.web.remove(func(s *WebSession) bool { return s.Expires <= l.now })
	if l.convertNext != 0 {
		l.convertOn()
	}
	return Result{}
}

// NextDue returns when a Tick next has something to do; false if nothing waits
// for time to pass. It may be before Now, which means at once.
func (l *Ledger) NextDue() (Time, bool) {
	if l.convertNext != 0 {
		return l.now, true
	}
	at, ok := l.rateDue()
	if len(l.due) > 0 && (!ok || l.due[0].at < at) {
		at, ok = l.due[0].at, true
	}
	if expiry, some := l.web.nextExpiry(); some && (!ok || expiry < at) {
		at, ok = expiry, true
	}
	return at, ok && at < timeMax
}
