package journal

import (
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// memPart is the index of a segment in memory. It grows by add. A busy segment
// has hundreds of thousands of leases, so what is written for each record is a
// slot of a table and a few words behind the last ones.
type memPart struct {
	blocks  []blockRef
	entries uint32

	leases keyTable // last: in visits
	visits []visit
	sums   map[ledger.LeaseID]*leaseSum // of leases with more than headBlocks blocks

	accounts keyTable // last: in moves
	moves    []moveRow

	lists [tables]map[uint64]*[]ledger.LeaseID

	// The entries of one usage record name one lease many times over.
	lastLease ledger.LeaseID
	lastSum   *leaseSum // nil: it has no more than headBlocks blocks

	sorting sorting
}

// visit is a block that holds entries about a lease.
type visit struct {
	prev  uint32 // the lease's visit before, as in keySlot.last
	block uint32
}

// moveRow is a move with where its account's first one is, from 0: all of an
// account's moves share that.
type moveRow struct {
	after int64
	block uint32
	first uint32
}

// newMemPart returns an empty index. Its memory comes from old, an index that
// nobody uses any more; nil: there is none. Tens of megabytes of fresh memory for
// each segment would cost more than filling them.
func newMemPart(old *memPart) *memPart {
	m := &memPart{sums: make(map[ledger.LeaseID]*leaseSum),
		lists: [tables]map[uint64]*[]ledger.LeaseID{make(map[uint64]*[]ledger.LeaseID), make(map[uint64]*[]ledger.LeaseID)}}
	if old == nil {
		m.leases, m.accounts = newKeyTable(0), newKeyTable(0)
		return m
	}
	m.leases, m.accounts, m.sorting = old.leases.emptied(), old.accounts.emptied(), old.sorting
	m.blocks, m.visits, m.moves = old.blocks[:0], old.visits[:0], old.moves[:0]
	return m
}

// touchAhead is how many entries' leases are looked up ahead: those of about
// sixteen usage records.
const touchAhead = 64

// add indexes the next block, whose frame stands at offset.
func (m *memPart) add(b *wire.Block, offset int64) {
	n := uint32(len(m.blocks))
	m.blocks = append(m.blocks, blockRef{offset: uint32(offset), before: m.entries, time: b.Time})
	m.lastLease = 0 // its visit of this block is to be noted
	for i := range b.Entries {
		if i%touchAhead == 0 {
			m.leases.touch(b.Entries[i:min(i+touchAhead, len(b.Entries))])
		}
		e := &b.Entries[i]
		if id := e.LeaseID(); id != 0 {
			if id != m.lastLease {
				m.visit(id, n)
			}
			if m.lastSum != nil {
				m.lastSum.add(e)
			}
		}
		switch e.Kind {
		case ledger.EntryTransfer:
			m.move(e.Transfer.Debit, n, -e.Transfer.Amount)
			m.move(e.Transfer.Credit, n, e.Transfer.Amount)
		case ledger.EntryAccount:
			if a, ok := e.Fact.(*ledger.AccountOpened); ok {
				m.move(a.ID, n, 0)
			}
		case ledger.EntryLeaseOpened:
			if l, ok := e.Fact.(*ledger.LeaseOpened); ok {
				list(m.lists[byCustomer], uint64(l.Customer), l.ID)
				list(m.lists[byHost], uint64(l.Host), l.ID)
			}
		}
	}
	m.entries += uint32(len(b.Entries))
}

func list(m map[uint64]*[]ledger.LeaseID, key uint64, id ledger.LeaseID) {
	ids := m[key]
	if ids == nil {
		ids = new([]ledger.LeaseID)
		m[key] = ids
	}
	*ids = append(*ids, id)
}

// visit notes that the block, which is being added, is about the lease.
func (m *memPart) visit(id ledger.LeaseID, block uint32) {
	s := m.leases.slot(uint64(id))
	if s.n == 0 || m.visits[s.last-1].block != block {
		m.visits = append(m.visits, visit{prev: s.last, block: block})
		s = m.leases.chain(s, uint64(id), uint32(len(m.visits)))
	}
	m.lastLease, m.lastSum = id, nil
	if s.n > headBlocks {
		if m.lastSum = m.sums[id]; m.lastSum == nil {
			m.lastSum = new(leaseSum)
			m.sums[id] = m.lastSum
		}
	}
}

// move notes that the block, which is being added, changes the account's balance.
func (m *memPart) move(id ledger.AccountID, block uint32, amount int64) {
	s := m.accounts.slot(uint64(id))
	row := moveRow{after: amount, block: block, first: uint32(len(m.moves))}
	if s.n > 0 {
		last := &m.moves[s.last-1]
		if last.block == block {
			last.after += amount
			return
		}
		row.after, row.first = last.after+amount, last.first
	}
	m.moves = append(m.moves, row)
	m.accounts.chain(s, uint64(id), uint32(len(m.moves)))
}

func (m *memPart) ask(questions func(index) error) error { return questions(m) }

func (m *memPart) entryCount() uint32 { return m.entries }

func (m *memPart) begun() ledger.Time {
	if len(m.blocks) == 0 {
		return never
	}
	return m.blocks[0].time
}

func (m *memPart) block(ordinal int) (blockRef, error) { return m.blocks[ordinal], nil }

func (m *memPart) lease(id ledger.LeaseID) (*leasePart, error) {
	s := m.leases.slot(uint64(id))
	if s.n == 0 {
		return nil, nil
	}
	out := &leasePart{blocks: m.visited(nil, s.last, s.n)}
	var err error
	if sum := m.sums[id]; sum != nil {
		out.sum, err = sum.entries()
	}
	return out, err
}

func (m *memPart) leasesBetween(after, below ledger.LeaseID, since ledger.Time, limit int) ([]ledger.LeaseID, error) {
	var out []ledger.LeaseID
	for i := range m.leases.slots {
		s := &m.leases.slots[i]
		if s.n > 0 && s.key > uint64(after) && s.key < uint64(below) && m.blocks[m.visits[s.last-1].block].time >= since {
			out = append(out, ledger.LeaseID(s.key))
		}
	}
	slices.Sort(out)
	return out[:min(limit, len(out))], nil
}

// visited returns the blocks of a chain of n visits, in order and in the memory
// of into where that is enough.
func (m *memPart) visited(into []uint32, last, n uint32) []uint32 {
	into = slices.Grow(into[:0], int(n))[:n]
	for i := int(n) - 1; i >= 0; i-- {
		into[i], last = m.visits[last-1].block, m.visits[last-1].prev
	}
	return into
}

func (m *memPart) account(id ledger.AccountID) ([]move, error) {
	s := m.accounts.slot(uint64(id))
	if s.n == 0 {
		return nil, nil
	}
	out := make([]move, 0, s.n)
	first := m.moves[s.last-1].first
	for _, r := range m.moves[first:s.last] {
		if r.first == first {
			out = append(out, move{block: r.block, after: r.after})
		}
	}
	return out, nil
}

// movesOf returns every move, those of one account together, in the order of
// accounts, which are all there are. It goes through the rows in their order: to
// follow each account through them would miss the cache at every step.
func (m *memPart) movesOf(accounts []keySlot, s *sorting) []move {
	s.moves = slices.Grow(s.moves[:0], len(m.moves))[:len(m.moves)]
	s.next = slices.Grow(s.next[:0], len(m.moves))[:len(m.moves)]
	at := uint32(0)
	for _, a := range accounts {
		s.next[m.moves[a.last-1].first] = at
		at += a.n
	}
	for _, r := range m.moves {
		to := &s.next[r.first]
		s.moves[*to] = move{block: r.block, after: r.after}
		*to++
	}
	return s.moves
}

func (m *memPart) net(id ledger.AccountID) (int64, bool, error) {
	if s := m.accounts.slot(uint64(id)); s.n > 0 {
		return m.moves[s.last-1].after, true, nil
	}
	return 0, false, nil
}

func (m *memPart) opened(t table, key uint64) ([]ledger.LeaseID, error) {
	if p := m.lists[t][key]; p != nil {
		return (*p)[:len(*p):len(*p)], nil
	}
	return nil, nil
}
