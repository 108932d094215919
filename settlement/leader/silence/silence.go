// Package silence tells hosts that have fallen silent from observers that are deaf
// (rule T3): who was heard by a majority of the servers, and who fell silent together
// with many others. What is done about a silent host is for others: package evict
// replaces its work, package enforce ends its leases and fines its supplier.
package silence

import (
	"context"
	"sync"
	"time"
)

// TooMany says whether so many hosts are silent at once that the fault is more
// likely the network's, or the servers'. One alone never is too many: else a
// cluster of few hosts could lose none.
func TooMany(silent, hosts int, sharePPM uint32) bool {
	return silent > 1 && uint64(silent)*1_000_000 > uint64(sharePPM)*uint64(hosts)
}

// Witnesses are the servers as those who hear hosts.
type Witnesses interface {
	// Heard returns for how long each server that answers has not heard each of
	// the hosts, and how many servers have a vote.
	Heard(ctx context.Context, hosts []uint32) (answers [][]time.Duration, voters int)
}

// ToAll asks the servers for how long none of them has heard each of the hosts.
// ok is false where less than a majority has answered: then nothing is known.
func ToAll(ctx context.Context, w Witnesses, hosts []uint32) (ages []time.Duration, ok bool) {
	answers, voters := w.Heard(ctx, hosts)
	if len(answers) == 0 || 2*len(answers) <= voters {
		return nil, false
	}
	ages = answers[0]
	for _, answer := range answers[1:] {
		for i, age := range answer {
			ages[i] = min(ages[i], age)
		}
	}
	return ages, true
}

const (
	// Quiet is the silence that counts: three heartbeats.
	Quiet = 3 * time.Second
	// atOnce is how far apart hosts may fall silent and still do it together.
	atOnce = 12 * time.Second
)

// Watch follows which hosts fall silent together. Every server keeps one, so that
// the next leader knows as well. It is safe for concurrent use.
type Watch struct {
	sharePPM uint32

	mu    sync.Mutex
	flock map[uint32]bool // silent hosts that fell so together with too many others
}

// NewWatch returns a watch that has seen nothing. Where more than the share of the
// hosts falls silent at once, they do so together.
func NewWatch(sharePPM uint32) *Watch {
	return &Watch{sharePPM: sharePPM, flock: map[uint32]bool{}}
}

// Look takes for how long each host is silent; call it every second. Hosts that
// this server has never heard don't belong in it: they would all seem to have
// fallen silent when it began.
func (w *Watch) Look(ages map[uint32]time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var fresh []uint32
	hosts := 0
	for id, age := range ages {
		switch {
		case age < Quiet:
			hosts++
			delete(w.flock, id)
		case age < Quiet+atOnce:
			hosts++
			fresh = append(fresh, id)
		}
	}
	if TooMany(len(fresh), hosts, w.sharePPM) {
		for _, id := range fresh {
			w.flock[id] = true
		}
	}
}

// Together says whether a host that is silent fell so together with too many
// others. It stays so until the host is heard again, whoever else is.
func (w *Watch) Together(host uint32) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.flock[host]
}
