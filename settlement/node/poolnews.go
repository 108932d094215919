package node

import (
	"maps"
	"slices"
	"sync"

	"github.com/joulecloud/joule/settlement/ledger"
)

// poolNews collects the pools whose members or slots have changed, so that the directory of
// services needn't scan all pools after each command.
type poolNews struct {
	mu    sync.Mutex
	all   bool // a snapshot has replaced the ledger
	pools map[ledger.PoolID]struct{}
	woken chan struct{}
}

// PoolNews receives a value when ChangedPools has something to return. It is for one
// reader.
func (n *Node) PoolNews() <-chan struct{} { return n.machine.pools.woken }

// ChangedPools returns the pools that changed since the last call; all: any may have.
func (n *Node) ChangedPools() (changed []ledger.PoolID, all bool) {
	p := &n.machine.pools
	p.mu.Lock()
	defer p.mu.Unlock()
	changed, all = slices.Collect(maps.Keys(p.pools)), p.all
	clear(p.pools)
	p.all = false
	return changed, all
}

func newPoolNews() poolNews {
	return poolNews{all: true, pools: map[ledger.PoolID]struct{}{}, woken: make(chan struct{}, 1)}
}

// note adds the pools that a block's entries change. The caller holds the ledger's lock.
func (p *poolNews) note(l *ledger.Ledger, entries []ledger.Entry) {
	for i := range entries {
		switch entries[i].Kind {
		case ledger.EntryMember, ledger.EntrySlotTaken, ledger.EntrySlotLeft, ledger.EntrySlotSuspended, ledger.EntryLeaseClosed:
			if at, ok := l.Place(entries[i].LeaseID()); ok && at.Pool != 0 {
				p.add(at.Pool)
			}
		}
	}
}

func (p *poolNews) add(id ledger.PoolID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pools[id] = struct{}{}
	p.wake()
}

func (p *poolNews) restored() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.all = true
	p.wake()
}

func (p *poolNews) wake() {
	select {
	case p.woken <- struct{}{}:
	default:
	}
}
