package cluster

import (
	"cmp"
	"context"
	"hash/fnv"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/raftstore"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// termsMax is how many slots may be asked about at once.
const termsMax = 1000

// Terms asks every server with a vote what it acknowledged to the holders of slots. It
// returns the answers that came, each in the order of the questions, and how many servers
// have a vote.
func (a *Agent) Terms(ctx context.Context, w *witness.Witness, questions []witness.Question) (answers [][]witness.Answer, voters int) {
	n := a.attached()
	if n == nil {
		return nil, 0
	}
	req := &joulev1.TermsRequest{Slots: make([]*joulev1.SlotEpoch, len(questions))}
	for i, q := range questions {
		req.Slots[i] = &joulev1.SlotEpoch{Slot: uint32(q.Slot), Epoch: q.Epoch}
	}
	peers := n.Store().Peers()
	came := make(chan []witness.Answer, len(peers))
	for _, m := range peers {
		if m.Nonvoter {
			continue
		}
		voters++
		if m.ID == a.cfg.ID {
			_ = n.ReadHere(func(l *ledger.Ledger) { came <- w.Answer(l, questions) })
			continue
		}
		go func() { came <- a.termsAt(ctx, m.Addr, req) }()
	}
	// Don't wait long for a server that is away.
	var enough <-chan time.Time
	for range voters {
		select {
		case got := <-came:
			if len(got) == len(questions) {
				answers = append(answers, got)
			}
			if enough == nil && 2*len(answers) > voters {
				enough = time.After(stragglerWait)
			}
		case <-enough:
			return answers, voters
		case <-ctx.Done():
			return answers, voters
		}
	}
	return answers, voters
}

// MajorityRoundTrip returns how long it takes to hear from a majority of the servers; 0 if that
// isn't known.
func (a *Agent) MajorityRoundTrip() time.Duration {
	a.mu.Lock()
	defer a.mu.Unlock()
	trips := []time.Duration{0} // this server's own
	for _, p := range a.peers {
		if p.err == nil {
			trips = append(trips, p.roundTrip())
		}
	}
	slices.Sort(trips)
	return trips[min((len(a.peers)+1)/2, len(trips)-1)]
}

// stragglerWait is how long the last servers may take once a majority has answered.
const stragglerWait = 10 * time.Millisecond

// termsAt asks one server; nil: it didn't answer.
func (a *Agent) termsAt(ctx context.Context, addr string, req *joulev1.TermsRequest) []witness.Answer {
	r, err := a.at(addr).Terms(ctx, req)
	if err != nil {
		return nil
	}
	got := make([]witness.Answer, len(r.Terms))
	for i, t := range r.Terms {
		got[i] = witness.Answer{Suspended: t.Suspended, Left: time.Duration(t.LeftMs) * time.Millisecond,
			Silent: time.Duration(t.SilentMs) * time.Millisecond}
	}
	return got
}

// Terms implements PeerServiceHandler.
func (s *service) Terms(_ context.Context, r *joulev1.TermsRequest) (*joulev1.TermsResponse, error) {
	if len(r.Slots) > termsMax {
		return nil, invalid("slots: at most %d, got %d", termsMax, len(r.Slots))
	}
	n, err := s.node()
	if err != nil {
		return nil, err
	}
	s.a.mu.Lock()
	w := s.a.witness
	s.a.mu.Unlock()
	if w == nil {
		return nil, errStarting
	}
	questions := make([]witness.Question, len(r.Slots))
	for i, q := range r.Slots {
		questions[i] = witness.Question{Slot: ledger.SlotID(q.Slot), Epoch: q.Epoch}
	}
	out := &joulev1.TermsResponse{}
	err = n.ReadHere(func(l *ledger.Ledger) {
		for _, a := range w.Answer(l, questions) {
			// Rounded up: nobody may take a holder's term to have run out before it has.
			left := (a.Left + time.Millisecond - 1).Truncate(time.Millisecond)
			out.Terms = append(out.Terms, &joulev1.SlotTerm{Suspended: a.Suspended, LeftMs: left.Milliseconds(), SilentMs: a.Silent.Milliseconds()})
		}
	})
	return out, err
}

// SetTermWitness sets the witness that answers the leader's Terms queries on this server.
func (a *Agent) SetTermWitness(w *witness.Witness) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.witness = w
}

// listTTL is how long the list of voters is cached.
const listTTL = 100 * time.Millisecond

// serverList is the list of servers that have a vote.
type serverList struct {
	mu     sync.Mutex
	at     time.Time
	hash   uint64
	voters int       // 0: this server isn't a voter
	since  time.Time // since when it is known to be committed; zero: it isn't
}

// ServerList returns a hash of the voting servers and their number, by which hosts count a
// majority. voters is 0 if this server isn't one of them.
func (a *Agent) ServerList() (hash uint64, voters int) {
	hash, voters, _ = a.serverList()
	return hash, voters
}

// VotersStableFor returns how long the list of voting servers has been committed and
// unchanged, as far as this server knows.
func (a *Agent) VotersStableFor() time.Duration {
	if _, _, since := a.serverList(); !since.IsZero() {
		return time.Since(since)
	}
	return 0
}

func (a *Agent) serverList() (hash uint64, voters int, since time.Time) {
	n := a.attached()
	if n == nil {
		return 0, 0, since
	}
	l := &a.list
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); l.at.IsZero() || now.Sub(l.at) > listTTL {
		old := l.hash
		l.hash, l.voters = listOf(n.Store().Peers(), a.cfg.ID)
		l.at = now
		switch committed := n.Store().PeersCommitted(); {
		case l.hash != old:
			l.since = time.Time{}
			fallthrough
		case l.since.IsZero():
			if committed {
				l.since = now
			}
		}
	}
	return l.hash, l.voters, l.since
}

func listOf(peers []raftstore.Peer, self string) (hash uint64, voters int) {
	peers = slices.DeleteFunc(slices.Clone(peers), func(p raftstore.Peer) bool { return p.Nonvoter })
	slices.SortFunc(peers, func(a, b raftstore.Peer) int { return cmp.Compare(a.ID, b.ID) })
	h := fnv.New64a()
	mine := false
	for _, p := range peers {
		mine = mine || p.ID == self
		_, _ = h.Write(append([]byte(p.ID), 0))
	}
	if !mine {
		return 0, 0
	}
	return h.Sum64(), len(peers)
}
