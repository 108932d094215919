package journal

import (
	"math"
	"sort"

	"github.com/joulecloud/joule/settlement/ledger"
)

// part is the index of one segment: in memory (memPart) while the segment
// grows, in a file beside it (diskPart) afterwards.
type part interface {
	// ask lets questions be put to the index. Leases and accounts are best asked
	// for in order.
	ask(questions func(index) error) error
	entryCount() uint32
	// begun is when the first block was made; of a segment without one, never.
	begun() ledger.Time
}

const never ledger.Time = math.MaxInt64

// index answers about one segment. Blocks are numbered from 0 within it.
type index interface {
	// block says where a block stands.
	block(ordinal int) (blockRef, error)
	// lease returns what the segment has about a lease; nil: nothing.
	lease(id ledger.LeaseID) (*leasePart, error)
	// account returns the account's moves in order; none: nothing.
	account(id ledger.AccountID) ([]move, error)
	// opened returns the leases that the segment's entries open for a customer
	// or on a host, in order.
	opened(t table, key uint64) ([]ledger.LeaseID, error)
	// net is by how much the account's balance changes in the segment; false if
	// the account does not come up in it.
	net(id ledger.AccountID) (int64, bool, error)
	// leasesBetween returns the first leases above after and below a bound that the
	// segment has anything about, in order. It may leave out those that have nothing from since on.
	leasesBetween(after, below ledger.LeaseID, since ledger.Time, limit int) ([]ledger.LeaseID, error)
}

// blockRef is where a block stands.
type blockRef struct {
	offset uint32 // of its frame in the segment
	before uint32 // entries of the segment before it
	time   ledger.Time
}

// move is a block that moves an account's money, or opens the account.
type move struct {
	block uint32
	after int64 // change of the balance from the segment's beginning up to this block's end
}

// leasePart is what a segment has about a lease.
type leasePart struct {
	blocks []uint32       // that hold entries about it
	sum    []ledger.Entry // the entries of the blocks from the headBlocks-th on, condensed
}

// headBlocks is how many of a lease's blocks in a segment are read for a
// condensed view; what the others hold is condensed in the index. Most leases
// of a busy cluster have few blocks in a segment, and cost nothing more.
const headBlocks = 4

// table is one of the two lists of leases.
type table int

const (
	byCustomer table = iota
	byHost
	tables
)

// section is where a segment's index has the list.
func (t table) section() int { return [tables]int{sectionCustomers, sectionHosts}[t] }

// movedUpTo is the change of the balance up to and with a block; false: there is
// nothing about the account up to there.
func movedUpTo(moves []move, block int) (int64, bool) {
	n := sort.Search(len(moves), func(i int) bool { return int(moves[i].block) > block })
	if n == 0 {
		return 0, false
	}
	return moves[n-1].after, true
}
