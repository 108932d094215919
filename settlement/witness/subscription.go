package witness

import (
	"maps"
	"slices"

	"github.com/joulecloud/joule/settlement/ledger"
)

// Subscription collects, for one reader, the members whose reported state has changed.
type Subscription struct {
	w       *Witness
	changed chan struct{}
	pending map[ledger.LeaseID]struct{}
}

// Subscribe returns a subscription that lasts as long as the witness. It need not be read:
// members that the witness forgets are dropped from it.
func (w *Witness) Subscribe() *Subscription {
	s := &Subscription{w, make(chan struct{}, 1), map[ledger.LeaseID]struct{}{}}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.subscriptions = append(w.subscriptions, s)
	return s
}

// Changed receives a value when Drain has something to return.
func (s *Subscription) Changed() <-chan struct{} { return s.changed }

// Drain returns the members that have changed since the last call.
func (s *Subscription) Drain() []ledger.LeaseID {
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	members := slices.Collect(maps.Keys(s.pending))
	clear(s.pending)
	return members
}

// notify adds a changed member to every subscription; mu is held.
func (w *Witness) notify(id ledger.LeaseID) {
	for _, s := range w.subscriptions {
		s.pending[id] = struct{}{}
		select {
		case s.changed <- struct{}{}:
		default:
		}
	}
}
