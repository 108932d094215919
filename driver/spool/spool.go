package spool

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/joulecloud/joule/settlement/wire"
)

var (
	// ErrFull is returned when the disk has no room for a record. Nothing was
	// written and nothing was lost; the caller may try again.
	ErrFull = errors.New("the disk that holds the spool is full")

	// ErrLocked is returned by Open when another process has the spool open.
	ErrLocked = errors.New("the spool is open in another process")

	// ErrCorrupt is returned when the file turned out to be damaged while in
	// use. The spool refuses all further writes; opening it again sets the file
	// aside.
	ErrCorrupt = errors.New("the spool file is damaged")

	errClosed = errors.New("the spool is closed")
)

// Spool is the records not yet acknowledged and the leases' chains. It is safe
// for concurrent use.
type Spool struct {
	path     string
	setAside string

	queueMu sync.Mutex
	queue   []*op

	// writeMu is held by the one goroutine that writes the queue. It guards what
	// only writing needs.
	writeMu sync.Mutex
	spare   *file // room for a file written anew when the disk is full; nil: none
	renamed bool  // the file's name may not be durable
	anew    int64 // how long a file is at least that is written anew
	frame   []byte
	ahead   map[wire.LeaseID]ahead

	// mu guards what reads need, too. It isn't held while a frame is written.
	mu     sync.Mutex
	file   *file
	state  *state
	end    int64   // of the frames that are applied
	head   int64   // no record before it is pending
	owed   []Acked // acknowledgements that the next frame takes along
	buf    []byte  // for reading
	broken error   // set once the file proved damaged, or was closed

	count   atomic.Int64
	compact atomic.Bool // records are compact from now on
}

// An op is one caller's part of a frame that several may share.
type op struct {
	add  func(*batch)
	done bool // guarded by writeMu
	err  error
}

// Chain is where a lease's records continue.
type Chain struct {
	Seq   uint64    // of the last record; 0: none yet
	Hash  wire.Hash // of the last record; zero: none yet, or unknown
	State []byte    // the caller's, as last stored
}

// Update is one lease's part of a Put.
type Update struct {
	Lease wire.LeaseID
	// Record is spooled, unless it is nil. Put sets its Seq, Prev and Hash.
	Record *wire.Record
	// Provisional says that Record continues the chain but is never pending. The lease's next
	// record must include its totals.
	Provisional bool
	// State replaces the lease's stored state; nil leaves it.
	State []byte
	// Base is the sequence that counts as the lease's last one if the spool
	// knows no chain of it.
	Base uint64
}

// Acked names a record whose outcome is final.
type Acked struct {
	Lease wire.LeaseID
	Seq   uint64
}

// Todo is a durable note of the caller's.
type Todo struct {
	Key   string
	Value []byte
}

// Open opens the spool at path and creates it where there is none. A damaged
// file is renamed and reported to log; SetAside then names it. The caller must
// Close the spool.
func Open(path string, log *slog.Logger) (*Spool, error) {
	f, st, setAside, err := open(path, log)
	if err != nil {
		return nil, err
	}
	s := &Spool{path: path, setAside: setAside, file: f, state: st, end: f.end, head: headSize, anew: anewMin, ahead: map[wire.LeaseID]ahead{}}
	s.count.Store(int64(st.count))
	s.reserve()
	return s, nil
}

// SetAside is the name that Open gave to a damaged file, or "" if the file was
// sound.
func (s *Spool) SetAside() string { return s.setAside }

// Close closes the file after the writes under way.
func (s *Spool) Close() error {
	s.mu.Lock()
	owed := len(s.owed) > 0 && s.broken == nil
	s.mu.Unlock()
	if owed {
		_ = s.write(func(*batch) {}) // at worst they are sent again
	}
	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	if errors.Is(s.broken, errClosed) {
		return nil
	}
	s.broken = errClosed
	if s.spare != nil {
		_ = s.spare.f.Close() // there is nothing in it
	}
	if err := s.file.f.Close(); err != nil {
		return fmt.Errorf("close spool %q: %w", s.path, err)
	}
	return nil
}

// WriteCompact has all further records be compact ones, which servers of earlier versions
// can't read. Those that are spooled stay as they are.
func (s *Spool) WriteCompact() { s.compact.Store(true) }

// Put makes the updates durable, all or none, with one fdatasync for all
// callers that wait at the same moment. On success each record has its Seq,
// Prev, Hash and form; on failure the records are untouched. The error is ErrFull if
// the disk has no room.
func (s *Spool) Put(updates ...Update) error {
	filled := make([]wire.Record, len(updates))
	err := s.write(func(b *batch) {
		var raw [wire.RecordSizeMax]byte
		for i := range updates {
			u := &updates[i]
			chain, ok := b.chain(u.Lease)
			if !ok {
				chain.Seq = max(chain.Seq, u.Base)
			}
			if u.State != nil {
				chain.State = u.State
			}
			if u.Record != nil {
				r := *u.Record
				r.Lease, r.Seq, r.Prev, r.Compact = u.Lease, chain.Seq+1, chain.Hash, s.compact.Load() || r.Extra.Known != 0
				record := wire.AppendRecord(raw[:0], &r)
				r.Hash = wire.HashRecord(record)
				chain.Seq, chain.Hash = r.Seq, r.Hash
				filled[i] = r
				if !u.Provisional {
					b.add(&entry{kind: kindRecord, lease: r.Lease, seq: r.Seq, data: record})
				}
			}
			b.setChain(u.Lease, chain)
		}
	})
	if err != nil {
		return fmt.Errorf("spool usage records: %w", err)
	}
	for i := range updates {
		if updates[i].Record != nil {
			*updates[i].Record = filled[i]
		}
	}
	return nil
}

// Pending returns up to limit records that are not acknowledged, each lease's
// in the order of their sequence. Old ones that a later one includes may be
// missing, also such as an earlier call returned.
func (s *Spool) Pending(limit int) ([]wire.Record, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state.count == 0 {
		s.head = s.end
		return nil, nil
	}
	if s.broken != nil {
		return nil, fmt.Errorf("read spooled records: %w", s.broken)
	}
	out := make([]wire.Record, 0, min(limit, s.state.count))
	for at := s.head; at < s.end && len(out) < limit; {
		body, next, err := s.file.frame(at, s.end, &s.buf)
		settled := true
		if err == nil {
			err = entries(body, func(e *entry) error {
				if !s.state.wants(e, at) {
					return nil
				}
				if settled = false; len(out) == limit {
					return nil
				}
				r, err := decodeRecord(e)
				out = append(out, r)
				return err
			})
		}
		if errors.Is(err, errNoFrame) {
			err = fmt.Errorf("%w: no frame at byte %d", ErrCorrupt, at)
		}
		if errors.Is(err, ErrCorrupt) {
			s.broken = err
		}
		if err != nil {
			return nil, fmt.Errorf("read spooled records: %w", err)
		}
		if settled && at == s.head {
			s.head = next
		}
		at = next
	}
	return out, nil
}

func decodeRecord(e *entry) (wire.Record, error) {
	r, err := wire.DecodeRecord(e.data)
	switch {
	case errors.Is(err, wire.ErrUnknownVersion):
		return r, fmt.Errorf("record %d of lease %d: %w: upgrade hostd", e.seq, e.lease, err)
	case err != nil:
		return r, fmt.Errorf("%w: record %d of lease %d: %w", ErrCorrupt, e.seq, e.lease, err)
	case r.Lease != e.lease || r.Seq != e.seq:
		return r, fmt.Errorf("%w: record %d of lease %d is stored as record %d of lease %d", ErrCorrupt, r.Seq, r.Lease, e.seq, e.lease)
	}
	return r, nil
}

// Ack deletes each named record and the lease's earlier ones, whose totals it
// includes. A crash soon after may bring them back: sent again they are repeats
// (rule U3).
func (s *Spool) Ack(acked ...Acked) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.broken != nil {
		return fmt.Errorf("delete acknowledged records: %w", s.broken)
	}
	for _, a := range acked {
		s.state.acked(a.Lease, a.Seq)
	}
	s.owed = append(s.owed, acked...)
	s.count.Store(int64(s.state.count))
	return nil
}

// Count is the number of records that are pending. It doesn't block.
func (s *Spool) Count() int { return int(s.count.Load()) }

// Chain returns where the lease's records continue; false if the spool knows
// no chain of that lease.
func (s *Spool) Chain(lease wire.LeaseID) (Chain, bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	l := s.state.leases[lease]
	if l == nil || !l.known {
		return Chain{}, false, nil
	}
	c := l.chain
	c.State = bytes.Clone(c.State)
	if len(c.State) == 0 {
		c.State = nil
	}
	return c, true, nil
}

// Forget deletes the lease's chain. Its records stay until acknowledged.
func (s *Spool) Forget(lease wire.LeaseID) error {
	if err := s.write(func(b *batch) { b.forget(lease) }); err != nil {
		return fmt.Errorf("forget lease %d: %w", lease, err)
	}
	return nil
}

// PutTodo makes a note durable, in place of an earlier one with the same key.
func (s *Spool) PutTodo(t Todo) error {
	err := s.write(func(b *batch) { b.add(&entry{kind: kindTodo, key: []byte(t.Key), data: t.Value}) })
	if err != nil {
		return fmt.Errorf("store note %q: %w", t.Key, err)
	}
	return nil
}

// Todos returns the notes in the order of their keys.
func (s *Spool) Todos() ([]Todo, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var out []Todo
	for _, key := range slices.Sorted(maps.Keys(s.state.todos)) {
		out = append(out, Todo{Key: key, Value: bytes.Clone(s.state.todos[key])})
	}
	return out, nil
}

// DeleteTodo deletes the note, if it is there.
func (s *Spool) DeleteTodo(key string) error {
	err := s.write(func(b *batch) { b.add(&entry{kind: kindDone, key: []byte(key)}) })
	if err != nil {
		return fmt.Errorf("delete note %q: %w", key, err)
	}
	return nil
}

// batch is the frame being made of what several callers ask for.
type batch struct {
	state *state
	frame []byte
	ahead map[wire.LeaseID]ahead // chains as this frame leaves them
}

type ahead struct {
	chain Chain
	known bool
}

func (b *batch) add(e *entry) { b.frame = e.append(b.frame) }

// chain is where the lease's chain stands; false: none is known, and Seq is the
// last that is pending.
func (b *batch) chain(id wire.LeaseID) (Chain, bool) {
	if a, ok := b.ahead[id]; ok {
		return a.chain, a.known
	}
	l := b.state.leases[id]
	if l == nil {
		return Chain{}, false
	}
	if !l.known {
		return Chain{Seq: b.pending(id)}, false
	}
	return l.chain, true
}

func (b *batch) setChain(id wire.LeaseID, c Chain) {
	b.ahead[id] = ahead{c, true}
	b.add(&entry{kind: kindChain, lease: id, seq: c.Seq, key: c.Hash[:], data: c.State})
}

func (b *batch) forget(id wire.LeaseID) {
	last := b.pending(id)
	if a, ok := b.ahead[id]; ok {
		last = a.chain.Seq // this frame may hold a record of it
	}
	b.ahead[id] = ahead{chain: Chain{Seq: last}}
	b.add(&entry{kind: kindForgotten, lease: id})
}

// pending is the lease's last sequence that is pending; 0: none is.
func (b *batch) pending(id wire.LeaseID) uint64 {
	l := b.state.leases[id]
	if l == nil || len(l.pending) == 0 {
		return 0
	}
	return l.pending[len(l.pending)-1].last
}

// write makes one operation durable, in one frame with those of every caller
// that is waiting: whoever gets the lock first writes for all.
func (s *Spool) write(add func(*batch)) error {
	o := &op{add: add}
	s.queueMu.Lock()
	s.queue = append(s.queue, o)
	s.queueMu.Unlock()

	s.writeMu.Lock()
	defer s.writeMu.Unlock()
	if o.done {
		return o.err
	}
	s.queueMu.Lock()
	ops := s.queue
	s.queue = nil
	s.queueMu.Unlock()

	err := s.commit(ops)
	if isFull(err) {
		err = fmt.Errorf("%w: %w", ErrFull, err)
	}
	for _, o := range ops {
		o.done, o.err = true, err
	}
	return err
}

// commit writes the frame of the operations and applies it. The caller holds
// writeMu.
func (s *Spool) commit(ops []*op) error {
	s.mu.Lock()
	if err := s.broken; err != nil {
		s.mu.Unlock()
		return err
	}
	b := &batch{state: s.state, frame: append(s.frame[:0], make([]byte, headSize)...), ahead: s.ahead}
	clear(b.ahead)
	owed := s.owed
	s.owed = nil
	for _, a := range owed {
		b.add(&entry{kind: kindAcked, lease: a.Lease, seq: a.Seq})
	}
	for _, o := range ops {
		o.add(b)
	}
	b.frame = append(b.frame, byte(kindEnd))
	s.mu.Unlock()

	if s.frame = b.frame; cap(s.frame) > growMax {
		s.frame = nil
	}
	err := s.append(b.frame)

	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil {
		s.owed = append(owed, s.owed...)
		return err
	}
	if err := s.state.applyAll(b.frame[headSize:], s.end); err != nil {
		s.broken = err
		return err
	}
	s.end = s.file.end
	s.count.Store(int64(s.state.count))
	return nil
}
