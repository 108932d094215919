package standby

import "slices"

// Bounds of a term, in ns.
const (
	TermMin = 500_000_000
	TermMax = 10_000_000_000
)

// LocalTerm returns the part of a requested term that the host may use. It is a tenth
// shorter, since the host's clock may run slower than a server's while one of them is being
// adjusted.
func LocalTerm(term int64) int64 { return term - term/10 }

const (
	gapsKept       = 4096 // minutes of heartbeats
	gapsAbove      = gapsKept / 1000
	recomputeEvery = 64 // heartbeats between computations of the term
)

// gaps records the recent intervals between this host's heartbeats, to any server. A
// machine that is too busy to send them on time needs a longer term.
type gaps struct {
	last        int64 // time of the last heartbeat; 0: it had no members
	ring        []int64
	next        int
	term        int64
	recomputeIn int // heartbeats until term is computed again
}

func (g *gaps) beat(at int64, members bool) {
	if !members {
		g.last = 0
		return
	}
	if g.last != 0 {
		if gap := max(at-g.last, 0); len(g.ring) < gapsKept {
			g.ring = append(g.ring, gap)
		} else {
			g.ring[g.next] = gap
			g.next = (g.next + 1) % gapsKept
		}
	}
	g.last = at
}

// Term returns the term that the host needs: four times the 99.9th percentile of the gaps
// between its heartbeats, or what its links to the servers need, within TermMin and TermMax.
func (t *Terms) Term() int64 {
	g := &t.gaps
	g.recomputeIn--
	if g.recomputeIn <= 0 {
		g.recomputeIn, g.term = recomputeEvery, TermMin
		// A single long gap doesn't count.
		if n := len(g.ring); n > 1 {
			sorted := slices.Sorted(slices.Values(g.ring))
			g.term = min(max(4*sorted[n-1-max(n*gapsAbove/gapsKept, 1)], TermMin), TermMax)
		}
	}
	return min(max(g.term, t.linkTerm()), TermMax)
}
