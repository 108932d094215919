package spool

import (
	"bytes"
	"fmt"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/wire"
)

// state is what the entries of a file come to. What is written is applied the
// same way when it was just written and when the file is opened again.
type state struct {
	leases map[wire.LeaseID]*lease
	todos  map[string][]byte
	count  int   // records pending
	size   int64 // of a file with no more than this, roughly
}

// lease is one lease's chain and what is pending of its records.
type lease struct {
	chain Chain
	known bool // false: the chain is forgotten or lost, and only records are left

	pending []span // in order
	count   int    // of the records in them
	from    int64  // no record before this offset is pending

	// newest is the last record pending; without its Seq where it wasn't looked
	// at, as there was none before it.
	newest wire.Record
}

// span is a run of sequences. Each of its records includes those before it, so
// that the last one is as good as all.
type span struct{ first, last uint64 }

// pendingMax is how many records of a lease are kept while no server takes them:
// two minutes of checkpoints. Beyond it the oldest go that a later one includes.
const pendingMax = 64

func newState() *state {
	return &state{leases: map[wire.LeaseID]*lease{}, todos: map[string][]byte{}}
}

// What an entry takes beside its data, roughly.
const (
	entrySize  = 32
	recordSize = entrySize + wire.RecordSize
)

// wants says whether the record at the offset is pending.
func (st *state) wants(e *entry, at int64) bool {
	l := st.leases[e.lease]
	if e.kind != kindRecord || l == nil || at < l.from {
		return false
	}
	for _, s := range l.pending {
		if e.seq >= s.first && e.seq <= s.last {
			return true
		}
	}
	return false
}

// applyAll applies the entries of the frame at the offset.
func (st *state) applyAll(body []byte, at int64) error {
	return entries(body, func(e *entry) error { return st.apply(e, at) })
}

func (st *state) apply(e *entry, at int64) error {
	switch e.kind {
	case kindRecord:
		l := st.lease(e.lease)
		if len(l.pending) == 0 {
			l.from = at
		}
		if l.includesNewest(e) {
			l.pending[len(l.pending)-1].last = e.seq
		} else {
			l.pending = append(l.pending, span{e.seq, e.seq})
		}
		l.count++
		st.count++
		st.size += recordSize
		if l.count > pendingMax && l.dropOldest() {
			st.count--
			st.size -= recordSize
		}
	case kindChain:
		l := st.lease(e.lease)
		if len(e.key) != len(l.chain.Hash) {
			return fmt.Errorf("%w: chain of lease %d has a hash of %d bytes", ErrCorrupt, e.lease, len(e.key))
		}
		st.size += int64(len(e.data) - len(l.chain.State))
		if !l.known {
			l.known = true
			st.size += entrySize
		}
		l.chain.Seq = e.seq
		copy(l.chain.Hash[:], e.key)
		l.chain.State = append(l.chain.State[:0], e.data...)
	case kindAcked:
		st.acked(e.lease, e.seq)
	case kindForgotten:
		st.forget(e.lease)
	case kindTodo:
		st.done(string(e.key))
		st.todos[string(e.key)] = bytes.Clone(e.data)
		st.size += entrySize + int64(len(e.key)+len(e.data))
	case kindDone:
		st.done(string(e.key))
	}
	return nil
}

func (st *state) lease(id wire.LeaseID) *lease {
	l := st.leases[id]
	if l == nil {
		l = &lease{}
		st.leases[id] = l
	}
	return l
}

// includesNewest says whether the record, which is the newest from now on, says
// all that the one before it did.
func (l *lease) includesNewest(e *entry) bool {
	if l.count == 0 {
		l.newest.Seq = 0 // it costs nothing where a server answers
		return false
	}
	r, err := decodeRecord(e)
	if err != nil {
		l.newest.Seq = 0
		return false // whoever reads the file finds that out
	}
	includes := l.newest.Seq != 0 && l.newest.Seq+1 == r.Seq && includes(&r, &l.newest)
	l.newest = r
	return includes
}

// includes says whether a server that gets r ends where it would with the
// earlier record before it (rules U3, U4). Active totals are those of an epoch.
func includes(r, earlier *wire.Record) bool {
	return !earlier.Final && r.Epoch == earlier.Epoch && r.Known == earlier.Known && earlier.Quality&^r.Quality == 0 &&
		earlier.Extra.Known&^r.Extra.Known == 0 &&
		atLeast(r.Active.With(r.Extra.Active), earlier.Active.With(earlier.Extra.Active)) &&
		atLeast(r.Standby.With(r.Extra.Standby), earlier.Standby.With(earlier.Extra.Standby))
}

func atLeast(t, u dimension.Totals) bool {
	for i := range t {
		if t[i] < u[i] {
			return false
		}
	}
	return true
}

// dropOldest drops the oldest record that a later one includes; false: there is
// none.
func (l *lease) dropOldest() bool {
	for i := range l.pending {
		if s := &l.pending[i]; s.first < s.last {
			s.first++
			l.count--
			return true
		}
	}
	return false
}

// acked settles the lease's records up to the sequence.
func (st *state) acked(id wire.LeaseID, seq uint64) {
	l := st.leases[id]
	if l == nil {
		return
	}
	settled := 0
	for len(l.pending) > 0 && l.pending[0].first <= seq {
		s := &l.pending[0]
		last := min(s.last, seq)
		settled += int(last - s.first + 1)
		if s.first = last + 1; s.first > s.last {
			l.pending = l.pending[1:]
		}
	}
	l.count -= settled
	st.count -= settled
	st.size -= int64(settled) * recordSize
	st.drop(id, l)
}

// forget deletes the lease's chain; its records stay.
func (st *state) forget(id wire.LeaseID) {
	l := st.leases[id]
	if l == nil || !l.known {
		return
	}
	st.size -= entrySize + int64(len(l.chain.State))
	l.known, l.chain = false, Chain{}
	st.drop(id, l)
}

// drop removes a lease of which nothing is left.
func (st *state) drop(id wire.LeaseID, l *lease) {
	if !l.known && len(l.pending) == 0 {
		delete(st.leases, id)
	}
}

func (st *state) done(key string) {
	if v, ok := st.todos[key]; ok {
		st.size -= entrySize + int64(len(key)+len(v))
		delete(st.todos, key)
	}
}
