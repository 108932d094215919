// Package silence tells a host's failure from one of the servers or the network (rule T3).
// It finds out how long no server has heard a host, and whether the host fell silent in a
// mass failure. Packages evict and enforce act on that.
package silence

import (
	"context"
	"sync"
	"time"
)

// TooMany reports whether so many hosts are silent at once that the network or the servers
// are the likelier cause. One host is never too many, or a small cluster could lose none.
func TooMany(silent, hosts int, sharePPM uint32) bool {
	return silent > 1 && uint64(silent)*1_000_000 > uint64(sharePPM)*uint64(hosts)
}

// Witnesses asks the servers when they last heard hosts.
type Witnesses interface {
	// Heard returns for how long each server that answers has not heard each of
	// the hosts, and how many servers have a vote.
	Heard(ctx context.Context, hosts []uint32) (answers [][]time.Duration, voters int)
}

// AcrossServers returns, for each host, how long ago any server heard it. ok is false if no
// majority has answered.
func AcrossServers(ctx context.Context, w Witnesses, hosts []uint32) (ages []time.Duration, ok bool) {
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
	// Quiet is the time after which a host counts as silent: three heartbeats.
	Quiet = 3 * time.Second
	// massWindow is how close in time hosts must fall silent to count as one failure.
	massWindow = 12 * time.Second
)

// Watch detects mass failures. Every server keeps one, so that the next leader knows of
// them. It is safe for concurrent use.
type Watch struct {
	sharePPM uint32

	mu            sync.Mutex
	inMassFailure map[uint32]bool
}

// NewWatch returns a watch for which a mass failure is one of more than sharePPM of the
// hosts.
func NewWatch(sharePPM uint32) *Watch {
	return &Watch{sharePPM: sharePPM, inMassFailure: map[uint32]bool{}}
}

// Observe takes each host's silence; call it every second. Leave out hosts that this server
// has never heard: they would all seem to have failed at its start.
func (w *Watch) Observe(ages map[uint32]time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()
	var fresh []uint32
	hosts := 0
	for id, age := range ages {
		switch {
		case age < Quiet:
			hosts++
			delete(w.inMassFailure, id)
		case age < Quiet+massWindow:
			hosts++
			fresh = append(fresh, id)
		}
	}
	if TooMany(len(fresh), hosts, w.sharePPM) {
		for _, id := range fresh {
			w.inMassFailure[id] = true
		}
	}
}

// InMassFailure reports whether a host fell silent together with too many others. That
// holds until this host is heard again.
func (w *Watch) InMassFailure(host uint32) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.inMassFailure[host]
}
