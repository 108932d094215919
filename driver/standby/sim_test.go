package standby

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/joulecloud/joule/settlement/wire"
)

// The hosts' side of terms against a settlement cluster that keeps its own: a slot that
// goes from one of three hosts to another, while messages are lost and late, servers and
// hosts restart, and a server is added. Never do two hosts run in it (rule T1).
func TestT1_NeverTwoWithinTheirTerms(t *testing.T) {
	var turns, held int
	for seed := range uint64(150) {
		w := newWorld(seed)
		for range 10000 {
			w.step()
			if w.fault != "" {
				t.Fatalf("seed %d, at %d ms: %s", seed, w.now/ms, w.fault)
			}
		}
		turns, held = turns+w.turns, held+w.held
	}
	if turns < 500 || held < 100_000 {
		t.Errorf("the slot changed hands %d times and was held in %d steps: too seldom to show anything", turns, held)
	}
	t.Logf("the slot changed hands %d times and was held in %d steps", turns, held)
}

type world struct {
	rnd     *rand.Rand
	now     int64
	log     []entry
	servers [4]simServer
	hosts   [3]simHost
	flying  []message
	turns   int // how often the slot was given to another
	held    int // steps in which somebody ran
	fault   string
}

// An entry of the cluster's log gives the slot to a host under the next epoch, suspends its
// epoch, adds the fourth server, or retires the list without it.
type entry struct {
	kind string
	host int
}

// A message takes a while, and now and then longer than a term.
type message struct {
	due     int64
	deliver func()
}

func (w *world) send(link *int64, deliver func()) {
	if w.rnd.IntN(300) == 0 {
		*link = w.rnd.Int64N(700 * ms) // slow for a while
	} else if w.rnd.IntN(60) == 0 {
		*link = 0
	}
	w.flying = append(w.flying, message{w.now + *link + w.rnd.Int64N(10*ms), deliver})
}

type simServer struct {
	applied, target int   // entries; target is what it reads up to after a restart
	ready           bool  // it acknowledges
	until           int64 // the latest end of a term that it may have granted
}

type simHost struct {
	*Terms
	sessions [4]uint64
	number   uint64
	running  uint32
	up, down int64 // how much longer its messages take, and those to it
}

func lease(host int) wire.LeaseID { return wire.LeaseID(host + 1) }

func newWorld(seed uint64) *world {
	w := &world{rnd: rand.New(rand.NewPCG(seed, 0)), log: []entry{{"give", 0}}}
	for i := range w.servers {
		w.servers[i] = simServer{applied: 1, ready: true}
	}
	for i := range w.hosts {
		w.hosts[i].Terms = New()
		epoch := uint32(0)
		if i == 0 {
			epoch = 1
		}
		w.hosts[i].Join(Member{Lease: lease(i), Epoch: epoch}, 0)
		w.connect(i)
	}
	return w
}

func (w *world) connect(host int) {
	for s := range w.servers {
		w.hosts[host].End(w.hosts[host].sessions[s])
		w.hosts[host].sessions[s] = w.rnd.Uint64()
	}
}

// slot is what the first entries of the log say of it.
func (w *world) slot(applied int) (epoch uint32, holder int, suspended bool, list uint64, retired bool) {
	list = 1
	for _, e := range w.log[:applied] {
		switch e.kind {
		case "give":
			epoch, holder, suspended = epoch+1, e.host, false
		case "suspend":
			suspended = true
		case "add":
			list = 2
		case "retire":
			retired = true
		}
	}
	return epoch, holder, suspended, list, retired
}

func (w *world) step() {
	w.now += w.rnd.Int64N(2 * ms)
	switch n := w.rnd.IntN(4000); {
	case n < 1000:
		w.beat(w.rnd.IntN(len(w.hosts)), w.rnd.IntN(len(w.servers)))
	case n < 2800:
		if len(w.flying) > 0 {
			i := w.rnd.IntN(len(w.flying))
			if m := w.flying[i]; m.due <= w.now {
				w.flying = slices.Delete(w.flying, i, i+1)
				if w.rnd.IntN(10) > 0 {
					m.deliver()
				}
			}
		}
	case n < 3300:
		w.apply(&w.servers[w.rnd.IntN(len(w.servers))])
	case n < 3301:
		w.servers[w.rnd.IntN(len(w.servers))] = simServer{applied: w.rnd.IntN(len(w.log)), target: -1, until: w.now + TermMax}
	case n < 3304:
		w.restartHost(w.rnd.IntN(len(w.hosts)))
	default:
		w.lead()
	}
	w.run()
}

// beat has a host send a heartbeat, and the server's answer come back, each after a while.
func (w *world) beat(host, server int) {
	h := &w.hosts[host]
	h.number++
	b := Beat{Session: h.sessions[server], Number: h.number, At: w.now, Term: TermMin}
	if w.rnd.IntN(2000) == 0 {
		b.Term = TermMax // as before a restart
	}
	terms, said := h.Terms, h.Send(b)[0]
	w.send(&h.up, func() {
		s := &w.servers[server]
		epoch, holder, suspended, list, _ := w.slot(s.applied)
		if !s.ready || server == 3 && list == 1 {
			return
		}
		p := Place{Lease: said.Lease, Taken: said.Epoch < epoch && holder != host}
		if holder == host {
			p.Epoch = epoch
		}
		if p.Renewed = p.Epoch != 0 && said.Epoch == epoch && !suspended; p.Renewed {
			s.until = max(s.until, w.now+b.Term)
			p.GiveUp = w.rnd.IntN(2000) == 0
		}
		a := Ack{Session: b.Session, Number: b.Number, Server: fmt.Sprint(server), List: list, Servers: uint32(list + 2), Places: []Place{p}}
		w.send(&h.down, func() { terms.ApplyAck(a, w.now) })
	})
}

func (w *world) apply(s *simServer) {
	switch {
	case s.applied < len(w.log):
		if w.log[s.applied].kind == "give" {
			s.until = max(s.until, w.now+TermMin)
		}
		s.applied++
	case s.target < 0 && !s.ready:
		s.target = len(w.log)
	}
	s.ready = s.ready || s.target >= 0 && s.applied >= s.target
}

// restartHost begins a host's process anew: it knows what is on disk.
func (w *world) restartHost(host int) {
	h := &w.hosts[host]
	st := h.State(lease(host))
	m, until := Member{Lease: st.Lease, Epoch: h.running, GivenUp: st.GivenUp}, st.MayRun
	if m.Epoch <= m.GivenUp {
		m.Epoch, until = 0, 0
	}
	h.Terms = New()
	h.Join(m, until)
	w.connect(host)
}

// lead is one try of the leader's to change something.
func (w *world) lead() {
	epoch, holder, suspended, list, retired := w.slot(len(w.log))
	// fenced says that a majority of a list has applied all, and can't have granted a term
	// that still lasts.
	fenced := func(list int) bool {
		n := 0
		for _, s := range w.servers[:list+2] {
			if s.ready && s.applied == len(w.log) && s.until < w.now {
				n++
			}
		}
		return n > (list+2)/2
	}
	given := w.hosts[holder].State(lease(holder)).GivenUp >= epoch
	switch {
	case !suspended && (given || w.rnd.IntN(100) == 0):
		w.log = append(w.log, entry{"suspend", 0})
	case suspended && (given || (retired || fenced(1)) && (list == 1 || fenced(2))):
		next := w.rnd.IntN(len(w.hosts))
		if next != holder {
			w.turns++
		}
		w.log = append(w.log, entry{"give", next})
	case !suspended && list == 1 && w.rnd.IntN(1000) == 0:
		w.log = append(w.log, entry{"add", 0})
	case list == 2 && !retired && fenced(1):
		w.log = append(w.log, entry{"retire", 0})
	}
}

// run has each host do what its terms say, and looks who runs.
func (w *world) run() {
	var runs []string
	for i := range w.hosts {
		h := &w.hosts[i]
		st := h.State(lease(i))
		if st.Quit != 0 {
			h.GaveUp(st.Lease, st.Quit)
			st = h.State(lease(i))
		}
		if st.Until > w.now {
			h.running = st.Epoch
		}
		if h.running > st.GivenUp && st.MayRun > w.now {
			runs = append(runs, fmt.Sprintf("host %d under epoch %d until %d ms", i, h.running, st.MayRun/ms))
		}
	}
	if len(runs) > 0 {
		w.held++
	}
	if len(runs) > 1 {
		w.fault = fmt.Sprint(runs)
	}
}
