package failover_test

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/settlement/leader"
	"github.com/joulecloud/joule/settlement/leader/failover"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// The hosts' and the servers' real code in virtual time: pools of one slot and one standby
// or two, while hosts fall silent, links break one way or both, and servers pause, restart
// and lead in turn. Only what would be Raft, the network and the tasks is made up.

// world is a settlement cluster and its hosts. mu holds all that isn't the product's own.
type world struct {
	t     *testing.T
	seed  uint64
	began time.Time
	// members are those of each pool, on hosts next to each other.
	members int

	mu      sync.Mutex
	log     []entry
	leader  int
	servers []*server
	hosts   []*host
	queue   queue
	cut     map[[2]int]bool // host and server: what the host says is lost; -1-host and server: what it hears

	wan wan // zero: all are on a LAN
}

// entry is a committed command.
type entry struct {
	at  ledger.Time
	env ledger.Envelope
}

// server is a settlement server: it applies the log, late if it doesn't lead.
type server struct {
	w       *world
	id      int
	mu      sync.RWMutex
	ledger  *ledger.Ledger
	applied int
	witness atomic.Pointer[witness.Witness]
	paused  moment // until when it does nothing
	stop    func()

	controller atomic.Pointer[failover.Controller]
}

func (w *world) now() ledger.Time { return ledger.Time(time.Now().UnixMilli()) }

// apply brings a server up to the log.
func (s *server) apply() (last ledger.Result) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.w.mu.Lock()
	rest := s.w.log[s.applied:]
	s.w.mu.Unlock()
	for _, e := range rest {
		last = s.ledger.Apply(e.at, &e.env)
		s.ledger.TakeEntries()
		s.applied++
	}
	return last
}

func (s *server) leaderTerm() uint64 {
	s.w.mu.Lock()
	defer s.w.mu.Unlock()
	if s.w.leader == s.id && s.paused.left() <= 0 {
		return 1
	}
	return 0
}

// Submit implements failover.Node: a command is committed by a majority after a while.
func (s *server) Submit(_ context.Context, env ledger.Envelope) (ledger.Result, error) {
	hash := ledger.CommandHash(env.Command)
	extra := s.w.dice(int(binary.LittleEndian.Uint32(hash[:]))).Int64N(int64(7 * time.Millisecond))
	time.Sleep(2*time.Millisecond + time.Duration(extra) + s.w.serversApart())
	s.w.mu.Lock()
	if s.w.leader != s.id {
		s.w.mu.Unlock()
		return ledger.Result{}, errors.New("another server leads")
	}
	s.w.log = append(s.w.log, entry{s.w.now(), env})
	s.w.mu.Unlock()
	return s.apply(), nil
}

func (s *server) ReadHere(fn func(*ledger.Ledger)) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	fn(s.ledger)
	return nil
}

func (s *server) Now() ledger.Time { return s.w.now() }

// start runs a server's process anew, with what is on its disk.
func (s *server) start() {
	ctx, cancel := context.WithCancel(context.Background())
	wit := witness.New()
	s.witness.Store(wit)
	loop := leader.New(s.leaderTerm)
	c, err := failover.New(failover.Default(), failover.Deps{Node: s, Witness: wit, LeaderSince: loop.Since, Ask: s.w.ask,
		RoundTrip:       s.w.serversApart,
		VotersStableFor: func() time.Duration { return time.Hour },
		Notify: func(h ledger.HostID, p witness.Place) {
			s.w.queue.after(s.w.delayOn(-int(h), s.id), int(h)-1, func() { s.w.hosts[h-1].hear(s.id, nil, []witness.Place{p}) })
		}}, slog.New(slog.DiscardHandler))
	if err != nil {
		panic(err)
	}
	s.controller.Store(c)
	var wg sync.WaitGroup
	wg.Go(func() {
		awaitPhase(10*s.id + phaseLeader)
		loop.Run(ctx, func(ctx context.Context) {
			awaitPhase(10*s.id + phaseController)
			c.Run(ctx)
		})
	})
	wg.Go(func() {
		awaitPhase(10*s.id + phaseFollower)
		time.Sleep(100 * time.Millisecond)
		s.apply() // it reads up before it acknowledges anything
		wit.Open()
		for ctx.Err() == nil {
			time.Sleep(time.Duration(10+s.w.dice().IntN(80)) * time.Millisecond)
			if s.paused.left() <= 0 {
				s.apply()
			}
		}
	})
	s.stop = func() {
		phase := currentPhase()
		cancel()
		wg.Wait()
		awaitPhase(phase)
	}
}

// ask is what the leader's questions to the others come to.
func (w *world) ask(ctx context.Context, questions []witness.Question) (answers [][]witness.Answer, voters int) {
	jitter := time.Duration(1 + w.dice().IntN(1000)) // out of the controller's phase
	time.Sleep(jitter + w.serversApart()/2)
	for _, s := range w.servers {
		if s.paused.left() <= 0 {
			_ = s.ReadHere(func(l *ledger.Ledger) { answers = append(answers, s.witness.Load().Answer(l, questions)) })
		}
	}
	time.Sleep(time.Millisecond + w.serversApart()/2)
	if ctx.Err() != nil {
		return nil, len(w.servers)
	}
	return answers, len(w.servers)
}

// host is a supplier's host with one member of a pool.
type host struct {
	w       *world
	id      int
	lease   ledger.LeaseID
	mu      sync.Mutex
	terms   *standby.Terms
	runs    uint32 // the epoch that its task was let run under
	session uint64
	number  uint64
	asks    time.Duration // the term that it asks for, whatever it measures; 0: it is honest
	silent  moment        // until when it sends and hears nothing, as one whose machine hangs
}

// moment is a time that several goroutines know.
type moment struct{ ns atomic.Int64 }

func (m *moment) set(t time.Time) { m.ns.Store(t.UnixNano()) }

func (m *moment) left() time.Duration { return time.Until(time.Unix(0, m.ns.Load())) }

func (h *host) clock() int64 { return time.Since(h.w.began).Nanoseconds() + 1 }

// beat sends one heartbeat to each server.
func (h *host) beat() {
	if h.silent.left() > 0 {
		return
	}
	for s := range h.w.servers {
		h.mu.Lock()
		h.number++
		term := cmp.Or(h.asks, time.Duration(h.terms.Term()))
		b := standby.Beat{Session: h.session + uint64(s), Number: h.number, At: h.clock(), Term: standby.LocalTerm(int64(term))}
		var members []witness.Member
		for _, m := range h.terms.Send(b) {
			members = append(members, witness.Member{Lease: m.Lease, Epoch: m.Epoch, Ready: m.Ready, GivenUp: m.GivenUp, Leaving: m.Leaving})
		}
		h.mu.Unlock()
		h.w.queue.after(h.w.delayOn(h.id, s), h.id, func() { h.exchange(s, b, term, members) })
	}
}

// exchange brings a heartbeat to a server, and its acknowledgement back.
func (h *host) exchange(to int, b standby.Beat, term time.Duration, members []witness.Member) {
	s := h.w.servers[to]
	if left := s.paused.left(); left > 0 { // in its queue
		h.w.queue.after(left, h.id, func() { h.exchange(to, b, term, members) })
		return
	}
	if h.w.isCut(h.id, to) {
		return
	}
	var places []witness.Place
	counts := false
	_ = s.ReadHere(func(l *ledger.Ledger) {
		places, counts = s.witness.Load().Heartbeat(l, ledger.HostID(h.id+1), members, term)
	})
	ack := &standby.Ack{Session: b.Session, Number: b.Number, Server: serverNames[to], List: 1}
	if counts {
		ack.Servers = uint32(len(h.w.servers))
	}
	h.w.queue.after(h.w.delayOn(-1-h.id, to), h.id, func() { h.hear(to, ack, places) })
}

var serverNames = [...]string{"0", "1", "2"}

// hear takes in what a server says; ack is nil for what it says out of turn.
func (h *host) hear(from int, ack *standby.Ack, said []witness.Place) {
	if h.w.isCut(-1-h.id, from) || h.silent.left() > 0 {
		return
	}
	var places []standby.Place
	for _, p := range said {
		places = append(places, standby.Place{Lease: p.Lease, Epoch: p.Epoch, Renewed: p.Renewed, GiveUp: p.GiveUp, Taken: p.Taken, Alone: p.Alone})
	}
	h.mu.Lock()
	ran := h.runs > 0 && h.terms.State(h.lease).MayRun > h.clock()
	var changed []ledger.LeaseID
	if ack == nil {
		changed = h.terms.ApplyPlaces(places)
	} else {
		ack.Places = places
		changed = h.terms.ApplyAck(*ack, h.clock())
	}
	st := h.terms.State(h.lease)
	if st.Quit > 0 {
		h.runs = 0
		h.terms.GaveUp(h.lease, st.Quit)
	} else if st.Epoch > 0 && st.Until > h.clock() {
		h.runs = st.Epoch
	}
	runs := h.runs > 0 && st.MayRun > h.clock()
	h.mu.Unlock()
	if runs && !ran {
		h.w.alone(h)
	}
	if len(changed) > 0 {
		h.beat()
	}
}

// within says whether the task may run now where two must never (fence = "strict").
func (h *host) within() (epoch uint32, ok bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.runs, h.runs > 0 && h.terms.State(h.lease).MayRun > h.clock()
}

// alone looks whether another runs the slot that a host begins to run: only then can there
// be two.
func (w *world) alone(h *host) {
	first := h.id - h.id%w.members
	for _, other := range w.hosts[first : first+w.members] {
		if epoch, ok := other.within(); ok && other != h {
			w.t.Errorf("after %s h%d begins to run a slot that h%d runs under epoch %d", time.Since(w.began), h.id, other.id, epoch)
		}
	}
}

func lanDelay(dice *rand.Rand) time.Duration {
	if dice.IntN(200) == 0 {
		return time.Duration(dice.IntN(400)) * time.Millisecond
	}
	return time.Duration(dice.IntN(15_000)) * time.Microsecond
}

func (w *world) isCut(from, to int) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.cut[[2]int{from, to}]
}

// newWorld has pools of as many members each, on hosts of their own.
func newWorld(t *testing.T, seed uint64, pools, members int) *world {
	w := &world{t: t, members: members, seed: seed, began: time.Now(), cut: map[[2]int]bool{}, queue: queue{woken: make(chan struct{}, 1)}}
	for i := range 3 {
		s := &server{w: w, id: i, ledger: ledger.New()}
		w.servers = append(w.servers, s)
	}
	add := func(cmd ledger.Command) {
		w.log = append(w.log, entry{w.now(), ledger.Envelope{Key: fmt.Sprint(len(w.log)), Command: cmd}})
	}
	add(&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD})
	add(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e18, Ref: "p"})
	add(&ledger.Mint{Amount: 1e18, Ref: "g"})
	add(&ledger.SetRate{NUSDPerJoule: 1e9})
	add(&ledger.CreateSupplier{Name: "lab"})
	for i := range pools * members {
		h := &host{w: w, id: i, lease: ledger.LeaseID(i + 1), terms: standby.New(), session: uint64(i) * 1000}
		name := fmt.Sprint("h", i)
		add(&ledger.EnrollHost{Name: name, Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1, byte(i), byte(i >> 8)}})
		add(&ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: 360e9}})
		w.hosts = append(w.hosts, h)
	}
	for i, h := range w.hosts {
		add(&ledger.OpenLease{Host: fmt.Sprint("h", i), Namespace: "acme", Job: fmt.Sprint("j", i/members), Group: "g", Task: "main", Alloc: fmt.Sprint("a", i),
			Invocation: "i", Resources: ledger.Resources{MilliCores: 1000}, Slots: 1})
		epoch := uint32(0)
		if i%members == 0 {
			epoch = 1
		}
		h.terms.Join(standby.Member{Lease: h.lease, Epoch: epoch, Ready: true}, 0)
	}
	for _, s := range w.servers {
		if res := s.apply(); res.Code != ledger.CodeOK {
			t.Fatalf("the world's last command: %v", res.Err())
		}
		s.start()
	}
	return w
}

// run has the world go on for a time, with a fault now and then, and watches every slot.
func (w *world) run(length time.Duration, faults bool) (held, looks int) {
	done := make(chan struct{})
	var wg sync.WaitGroup
	for _, h := range w.hosts {
		var beat func()
		beat = func() {
			h.beat()
			w.queue.after(100*time.Millisecond, h.id, beat)
		}
		w.queue.after(time.Duration(w.dice(h.id).IntN(100))*time.Millisecond, h.id, beat)
	}
	wg.Go(func() { w.queue.run(done) })
	if faults {
		wg.Go(func() {
			awaitPhase(phaseFaults)
			dice := w.dice()
			for {
				select {
				case <-done:
					return
				case <-time.After(time.Duration(dice.IntN(4000)) * time.Millisecond):
					w.fault(dice)
				}
			}
		})
	}
	for end := time.Now().Add(length); time.Now().Before(end) && !w.t.Failed(); time.Sleep(50 * time.Millisecond) {
		for first := 0; first < len(w.hosts); first += w.members {
			looks++
			if slices.ContainsFunc(w.hosts[first:first+w.members], func(h *host) bool { _, ok := h.within(); return ok }) {
				held++
			}
		}
	}
	close(done)
	wg.Wait()
	return held, looks
}

// fault breaks something for a while.
func (w *world) fault(dice *rand.Rand) {
	h, s := w.hosts[dice.IntN(len(w.hosts))], w.servers[dice.IntN(len(w.servers))]
	long := time.Duration(dice.IntN(5000)) * time.Millisecond
	switch dice.IntN(6) {
	case 0:
		h.silent.set(time.Now().Add(long))
	case 1, 2: // the host is cut off from every server, in one direction or both
		way := dice.IntN(3)
		for to := range w.servers {
			w.cutFor(long, way != 0, way != 1, h.id, to)
		}
	case 3:
		w.cutFor(long, true, true, h.id, s.id)
	case 4:
		w.mu.Lock()
		w.leader = s.id
		w.mu.Unlock()
	case 5:
		if dice.IntN(2) == 0 {
			s.paused.set(time.Now().Add(long / 2))
			return
		}
		s.stop()
		time.Sleep(long / 10)
		s.start()
	}
}

func (w *world) cutFor(long time.Duration, up, down bool, host, to int) {
	links := [][2]int{}
	if up {
		links = append(links, [2]int{host, to})
	}
	if down {
		links = append(links, [2]int{-1 - host, to})
	}
	set := func(v bool) {
		w.mu.Lock()
		defer w.mu.Unlock()
		for _, l := range links {
			w.cut[l] = v
		}
	}
	set(true)
	w.queue.after(long, host, func() { set(false) })
}

func (w *world) close() {
	for _, s := range w.servers {
		s.stop()
	}
	time.Sleep(10 * time.Second) // for messages under way
}
