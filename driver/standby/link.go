package standby

import "slices"

// A heartbeat travels over TCP, so a lost segment holds up all later ones until it is sent again.
// The sender notices the loss when the next heartbeat is acknowledged: one interval and a round trip
// later, plus a quarter of a round trip that it allows for reordering. A term must outlast the usual
// age of an acknowledgement and a few such recoveries in a row.

const (
	beatInterval = 100_000_000 // ns between the heartbeats of a host with members
	delaysKept   = 63          // for the median
	lossWindow   = 1024        // acknowledgements after which the counts are halved
	lateMargin   = 50_000_000  // ns beyond one and a half round trips, from which an acknowledgement is late
)

// link measures one session's round trip and loss from its acknowledgements.
type link struct {
	delays    []int64 // the last ones, the oldest first
	roundTrip int64   // their median, which an outage doesn't move
	servers   uint32  // in the list of the server at the other end
	late      bool    // the last acknowledgement was
	acks      int
	stalls    int // runs of late acknowledgements; each stands for a lost segment
}

// acknowledged records how long a heartbeat took to be acknowledged.
func (l *link) acknowledged(delay int64, servers uint32) {
	l.servers = servers
	l.delays = append(l.delays[max(len(l.delays)-delaysKept+1, 0):], delay)
	var sorted [delaysKept]int64
	n := copy(sorted[:], l.delays)
	slices.Sort(sorted[:n])
	l.roundTrip = sorted[(n-1)/2]

	late := delay > l.roundTrip+l.roundTrip/2+lateMargin
	if late && !l.late {
		l.stalls++
	}
	l.late = late
	l.acks++
	if l.acks == lossWindow {
		l.acks, l.stalls = l.acks/2, l.stalls/2
	}
}

// recoveries returns how many losses in a row a term has to outlast. A loss in either direction
// stalls a heartbeat, so 1 % loss gives about 2 % stalls. A few early ones prove nothing.
func (l *link) recoveries() int64 {
	percent := 100 * l.stalls / max(l.acks, lossWindow/4)
	switch {
	case percent < 5:
		return 2
	case percent < 9:
		return 3
	}
	return 4
}

// term returns the term that this link needs, before the host shortens it (LocalTerm).
func (l *link) term() int64 {
	recovery := beatInterval + l.roundTrip + l.roundTrip/4
	return (beatInterval + l.roundTrip + l.recoveries()*recovery) * 10 / 9
}

// linkTerm returns the term that the nearest majority of the servers needs. While fewer are
// connected, it returns what the farthest of them needs.
func (t *Terms) linkTerm() int64 {
	var terms []int64
	servers := uint32(0)
	for _, l := range t.links {
		terms = append(terms, l.term())
		servers = max(servers, l.servers)
	}
	if len(terms) == 0 {
		return 0
	}
	slices.Sort(terms)
	return terms[min(int(servers/2), len(terms)-1)]
}
