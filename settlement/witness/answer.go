package witness

import (
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// Question is the leader's query about a suspected holder.
type Question struct {
	Slot  ledger.SlotID
	Epoch uint32
}

// Answer is what one server knows of that holder.
type Answer struct {
	// Suspended: the epoch's suspension is applied, so that nothing is acknowledged any more.
	Suspended bool
	Left      time.Duration // until the last renewal expires; negative once it has
	Silent    time.Duration // since the holder was heard; Unheard: not since this server's start
}

// Unheard is the silence of a member that a server has not heard since it started.
const Unheard = -time.Millisecond

// reconnectGrace is how long hosts get to reconnect to a restarted server before it reports
// them as silent.
const reconnectGrace = 15 * time.Second

// Answer tells the leader, for each slot, whether it is suspended here, when its last
// renewal expires and how long its holder has been silent. The caller holds the ledger's
// read lock.
func (w *Witness) Answer(l *ledger.Ledger, questions []Question) []Answer {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	out := make([]Answer, len(questions))
	for i, q := range questions {
		s, ok := l.Slot(q.Slot)
		if !ok {
			out[i] = Answer{Left: TermMax}
			continue
		}
		until := w.began.Add(TermMax) // this server may have renewed it before a restart
		if t := w.slots[q.Slot]; t.lease == s.Holder && t.until.After(until) {
			until = t.until
		}
		a := Answer{Suspended: s.Epoch > q.Epoch || s.Epoch == q.Epoch && (s.Suspended || s.Holder == 0), Left: until.Sub(now), Silent: Unheard}
		if h, ok := w.members[s.Holder]; ok {
			a.Silent = now.Sub(h.At)
		} else if w.uptime(now) > reconnectGrace {
			a.Silent = w.uptime(now)
		}
		out[i] = a
	}
	return out
}

func (w *Witness) uptime(now time.Time) time.Duration { return now.Sub(w.began) }
