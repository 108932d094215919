package evict

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/internal/runwait"
	"github.com/joulecloud/joule/settlement/leader/silence"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// world is an evictor with hosts h1, h2, ... on a clock of its own, and a Nomad that
// says what a test wants. h1 is in a datacenter, the others are crowd.
type world struct {
	t      *testing.T
	e      *Evictor
	ledger *ledger.Ledger
	clock  time.Time
	log    bytes.Buffer

	died    map[uint32]time.Time // hosts that are silent, since when
	unknown map[uint32]bool      // hosts that this server has never heard
	within  map[uint32]bool
	others  []func(host uint32) time.Duration // what the other two servers answer
	slow    time.Duration                     // that they take to
	since   time.Time                         // of the election, or the last pause

	mu      sync.Mutex
	nomad   map[string]*fakeNode // by host
	evicted []string
	err     error // of each call to Nomad
}

type fakeNode struct {
	gone, aside, reached bool
	runsWait             bool
}

func newWorld(t *testing.T, hosts int) *world {
	t.Helper()
	w := &world{t: t, ledger: ledger.New(), clock: time.Unix(1000, 0), nomad: map[string]*fakeNode{},
		died: map[uint32]time.Time{}, unknown: map[uint32]bool{}, within: map[uint32]bool{}}
	w.do(&ledger.CreateSupplier{Name: "lab"})
	for i := range hosts {
		class := ledger.ClassCrowd
		if i == 0 {
			class = ledger.ClassDatacenter
		}
		name := fmt.Sprint("h", i+1)
		w.do(&ledger.EnrollHost{Name: name, Supplier: "lab", Class: class, PublicKey: [32]byte{byte(i + 1)}})
		w.nomad[name] = &fakeNode{}
	}
	w.others = []func(uint32) time.Duration{w.silent, w.silent}
	w.e = New(Default(), Deps{Ledger: w, Witnesses: w, Watch: silence.NewWatch(200_000), Nomad: w, LeaderSince: func(time.Duration) time.Time { return w.since },
		Heard:    func(h uint32) (time.Duration, bool) { return w.silent(h), !w.unknown[h] },
		TermLeft: func(h uint32) time.Duration { return map[bool]time.Duration{true: time.Second}[w.within[h]] }},
		slog.New(slog.NewTextHandler(&w.log, nil)))
	w.e.now = func() time.Time { return w.clock }
	w.run(time.Minute)
	return w
}

func (w *world) do(c ledger.Command) {
	w.t.Helper()
	res := w.ledger.Apply(1, &ledger.Envelope{Key: fmt.Sprint("k", w.ledger.EntryCount()), Command: c})
	if err := res.Err(); err != nil {
		w.t.Fatalf("%T: %v", c, err)
	}
}

func (w *world) silent(host uint32) time.Duration {
	if at, ok := w.died[host]; ok {
		return w.clock.Sub(at)
	}
	return 0
}

func (w *world) die(hosts ...uint32) {
	for _, h := range hosts {
		w.died[h] = w.clock
	}
}

// run lets time pass, with a look every second.
func (w *world) run(d time.Duration) {
	for range d / time.Second {
		w.clock = w.clock.Add(time.Second)
		w.e.reconcile(w.t.Context())
	}
}

// want runs the clock to just before a moment, when the hosts evicted so far must be
// these, and then past it, when the last must be too.
func (w *world) want(after time.Duration, before []string, last ...string) {
	w.t.Helper()
	w.run(after - time.Second)
	if !slices.Equal(w.evicted, before) {
		w.t.Errorf("a second before %v: got %v evicted, want %v\n%s", after, w.evicted, before, &w.log)
	}
	w.run(time.Second)
	slices.Sort(w.evicted)
	if want := append(slices.Clone(before), last...); !slices.Equal(w.evicted, want) {
		w.t.Errorf("after %v: got %v evicted, want %v\n%s", after, w.evicted, want, &w.log)
	}
}

// Read implements Ledger.
func (w *world) Read(_ context.Context, fn func(*ledger.Ledger) error) error { return fn(w.ledger) }

// Heard implements silence.Witnesses.
func (w *world) Heard(_ context.Context, hosts []uint32) (answers [][]time.Duration, voters int) {
	for _, ages := range append([]func(uint32) time.Duration{w.silent}, w.others...) {
		var answer []time.Duration
		for _, h := range hosts {
			answer = append(answer, ages(h))
		}
		answers = append(answers, answer)
	}
	w.clock = w.clock.Add(w.slow)
	return answers, 3
}

// call is one to Nomad, about a host's node.
func (w *world) call(host string, do func(*fakeNode) bool) (nodes int, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.err != nil {
		return 0, w.err
	}
	if n := w.nomad[host]; !n.gone && do(n) {
		nodes = 1
	}
	return nodes, nil
}

// Evict implements Nodes.
func (w *world) Evict(_ context.Context, host string) (int, error) {
	if w.nomad[host].runsWait {
		return 0, runwait.ErrWaiting
	}
	return w.call(host, func(n *fakeNode) bool {
		if n.aside {
			return false
		}
		n.gone, w.evicted = true, append(w.evicted, host)
		return true
	})
}

// Reaches implements Nodes.
func (w *world) Reaches(_ context.Context, host string) (bool, error) {
	nodes, err := w.call(host, func(n *fakeNode) bool { return n.reached })
	return nodes > 0, err
}

// SetAside implements Nodes.
func (w *world) SetAside(_ context.Context, host string) (int, error) {
	return w.call(host, func(n *fakeNode) bool { was := n.aside; n.aside = true; return !was })
}

// SetAsides implements Nodes.
func (w *world) SetAsides(context.Context) (out []nomad.Aside, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for host, n := range w.nomad {
		if n.aside {
			out = append(out, nomad.Aside{Node: host, Host: host})
		}
	}
	return out, w.err
}

// Readmit implements Nodes.
func (w *world) Readmit(_ context.Context, node string) error {
	_, err := w.call(node, func(n *fakeNode) bool { n.aside = false; return true })
	return err
}

// A host that dies alone is replaced after the time of its class, once.
func TestDeadHostIsReplaced(t *testing.T) {
	w := newWorld(t, 4)
	w.die(1)
	w.want(5*time.Second, nil, "h1")
	w.run(time.Minute)
	w.die(2)
	w.want(10*time.Second, []string{"h1"}, "h2")
	w.run(time.Hour)
	if len(w.evicted) != 2 {
		t.Errorf("got %v evicted", w.evicted)
	}
}

// Rule T3: what may be the observers' own fault replaces nothing.
func TestObserversFaultsReplaceNothing(t *testing.T) {
	for name, spoil := range map[string]func(*world){
		"one of three servers is there": func(w *world) { w.others = nil },
		"another server hears the host": func(w *world) { w.others[1] = func(uint32) time.Duration { return time.Second } },
		"no host is heard":              func(w *world) { w.die(2, 3, 4) },
		"it never heard the host":       func(w *world) { w.unknown[1] = true },
		"the host is within a term":     func(w *world) { w.within[1] = true },
		"the host is retired":           func(w *world) { w.do(&ledger.RetireHost{Host: "h1"}) },
		"it is told to leave Nomad be":  func(w *world) { w.e.cfg.Purge = false },
		"the servers answer after 4 s":  func(w *world) { w.slow = 4 * time.Second },
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 4)
			w.die(1)
			spoil(w)
			w.run(10 * time.Minute)
			if len(w.evicted) > 0 {
				t.Errorf("got %v evicted:\n%s", w.evicted, &w.log)
			}
		})
	}
}

// A leader judges only after it has led for as long as a host must be silent, and one
// that was stopped begins anew.
func TestYoungLeader(t *testing.T) {
	w := newWorld(t, 4)
	w.die(1)
	w.clock = w.clock.Add(time.Minute)
	w.since = w.clock
	w.want(5*time.Second, nil, "h1")
	w.die(2)
	w.run(9 * time.Second)
	w.clock = w.clock.Add(3 * time.Second)
	w.since = w.clock
	w.want(10*time.Second, []string{"h1"}, "h2")
}

// Hosts that fall silent together have 30 seconds more, and are replaced only where
// Nomad doesn't reach them either. One that dies later is judged by itself.
func TestManyAtOnce(t *testing.T) {
	w := newWorld(t, 8)
	w.nomad["h3"].reached = true
	w.die(2, 3)
	w.run(20 * time.Second)
	w.die(1)
	w.want(5*time.Second, nil, "h1")
	w.want(15*time.Second, []string{"h1"}, "h2")
	w.run(10 * time.Minute)
	if len(w.evicted) != 2 || strings.Count(w.log.String(), "its work goes on") != 1 {
		t.Errorf("got %v evicted, want h3 left alone, and said once:\n%s", w.evicted, &w.log)
	}
	w.nomad["h3"].reached = false
	w.run(time.Minute)
	if !slices.Contains(w.evicted, "h3") {
		t.Errorf("got %v evicted, want h3 too: Nomad lost it", w.evicted)
	}
}

// A machine that lives comes back to Nomad: nothing is placed on it until its host is
// heard, and it is not thrown out again meanwhile. Another leader finds it so.
func TestNodeComesBack(t *testing.T) {
	w := newWorld(t, 4)
	w.die(1)
	w.run(5 * time.Second)
	h1 := w.nomad["h1"]
	h1.gone = false
	w.run(3 * time.Second)
	if !h1.aside || len(w.evicted) != 1 {
		t.Errorf("got %+v and %v evicted, want the node set aside", *h1, w.evicted)
	}
	next := New(Default(), w.e.d, w.e.log)
	next.now, w.e = w.e.now, next
	w.run(time.Hour)
	if !h1.aside || len(w.evicted) != 1 {
		t.Errorf("under the next leader: got %+v and %v evicted", *h1, w.evicted)
	}
	delete(w.died, 1)
	w.run(readmitEvery)
	if h1.aside {
		t.Errorf("the host is heard, and its node still aside:\n%s", &w.log)
	}
}

// A host that falls silent again and again has twice the time each time, until it has
// been well for an hour.
func TestPatience(t *testing.T) {
	w := newWorld(t, 4)
	var want []string
	again := func(after time.Duration) {
		t.Helper()
		w.die(1)
		w.want(after, want, "h1")
		want = append(want, "h1")
		delete(w.died, 1)
		w.nomad["h1"].gone = false
		w.run(time.Minute)
	}
	again(5 * time.Second)
	again(10 * time.Second)
	again(20 * time.Second)
	w.run(time.Hour)
	again(5 * time.Second)
}

// A refusal is logged once, with what is missing, and Nomad is left alone for a minute;
// one that can't be reached is asked again at once.
func TestNomadFails(t *testing.T) {
	w := newWorld(t, 4)
	w.err = fmt.Errorf("%w: node n1", nomad.ErrForbidden)
	w.die(1)
	w.run(10 * time.Minute)
	if n := strings.Count(w.log.String(), `node { policy = \"write\" }`); n != 1 {
		t.Errorf("the log says %d times what the token needs:\n%s", n, &w.log)
	}
	w.err = fmt.Errorf("%w: refused", nomad.ErrUnreachable)
	w.run(5 * time.Minute)
	w.err = nil
	w.want(2*time.Second, []string{"h1"})
	if n := strings.Count(w.log.String(), "unreachable"); n != 1 {
		t.Errorf("the log says %d times that Nomad is unreachable:\n%s", n, &w.log)
	}
}

// Hosts with pools show that this server hears well, and count among all hosts when
// it judges whether too many fell silent at once.
func TestHostsWithPoolsCountAsHeard(t *testing.T) {
	w := newWorld(t, 12)
	for h := uint32(3); h <= 12; h++ {
		w.within[h] = true
	}
	w.die(1, 2)
	w.want(5*time.Second, nil, "h1")
	w.want(5*time.Second, []string{"h1"}, "h2")
}

// After an outage of the servers' network, hosts get time to return. One that has died meanwhile is replaced.
func TestT3_HostsReturnOneByOne(t *testing.T) {
	w := newWorld(t, 4)
	w.die(1, 2, 3, 4)
	w.run(time.Hour)
	for host := range uint32(3) {
		delete(w.died, host+1)
		w.run(30 * time.Second)
	}
	w.want(30*time.Second, nil, "h4")
}

// A wait is no error and no eviction: the host isn't drained at once, and earns no longer timeout.
func TestR7_AHostIsPurgedWhenItsRunsHaveWaited(t *testing.T) {
	w := newWorld(t, 4)
	h2 := w.nomad["h2"]
	h2.runsWait = true
	w.die(2)
	w.run(5 * time.Minute)
	if h2.aside || w.log.Len() > 0 {
		t.Errorf("got %+v, and the log:\n%s", *h2, &w.log)
	}
	delete(w.died, 2)
	w.run(time.Minute)
	w.die(2)
	w.run(10 * time.Second)
	h2.runsWait = false
	w.want(waitRecheck, nil, "h2")
}

func TestR7_AHostThatReturnsDuringTheRoundIsSpared(t *testing.T) {
	w := newWorld(t, 4)
	w.die(2)
	w.others[1] = func(uint32) time.Duration {
		delete(w.died, 2)
		return time.Hour
	}
	w.run(time.Minute)
	if len(w.evicted) > 0 {
		t.Errorf("got %v evicted", w.evicted)
	}
}
