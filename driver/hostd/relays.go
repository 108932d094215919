package hostd

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/traffic"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	newsWait  = 10 * time.Second // for news, until the relay asks again
	relayGone = time.Second      // without a question
)

// relays are the processes that carry users' connections to this host's tasks. They ask for
// news; none is told anything else.
type relays struct {
	began time.Time

	mu       sync.Mutex
	number   uint64 // of the news; no other hostd since the machine's start used the same
	tasks    map[wire.LeaseID]hostapi.ServedTask
	gateways map[string][]hostapi.Gateway // by the server that has named them to this hostd
	known    map[relayID]*relaySeen
	changed  chan struct{} // closed and replaced when there may be news for somebody
}

// relayID is a relay's pid and start.
type relayID struct {
	pid   int
	began int64
}

type relaySeen struct {
	word  hostapi.RelayWord // its last
	asks  int               // questions that wait
	since time.Time         // of its last question's end
}

func newRelays() *relays {
	return &relays{began: time.Now(), number: uint64(machine.Boot()), tasks: map[wire.LeaseID]hostapi.ServedTask{},
		gateways: map[string][]hostapi.Gateway{}, known: map[relayID]*relaySeen{}, changed: make(chan struct{})}
}

// stir has every question looked at again. The caller holds mu.
func (r *relays) stir() {
	close(r.changed)
	r.changed = make(chan struct{})
}

// Gateways implements session.Host.
func (d *daemon) Gateways(server string, gateways []hostapi.Gateway) {
	r := d.relays
	r.mu.Lock()
	defer r.mu.Unlock()
	r.gateways[server] = gateways
	r.number++
	r.stir()
}

// showService has relays know at once whether users may reach the task.
func (t *task) showService() {
	if t.service == nil {
		return
	}
	lease := t.lease()
	if lease == 0 {
		return
	}
	r := t.d.relays
	r.mu.Lock()
	defer r.mu.Unlock()
	before, had := r.tasks[lease]
	// Looked up with mu held: whoever comes last has what is true by now.
	if t.hasExited() {
		delete(r.tasks, lease)
	} else {
		r.tasks[lease] = t.served(lease)
	}
	if now, has := r.tasks[lease]; now != before || has != had {
		r.number++
		r.stir()
	}
}

// served is what relays are to know of a task.
func (t *task) served(lease wire.LeaseID) hostapi.ServedTask {
	s := hostapi.ServedTask{Lease: uint64(lease), Runs: stage(t.stage.Load()) == running, Port: t.service.Port, Dir: t.dir, Strict: t.strict}
	if m := t.member.Load(); m != nil {
		s.Past, s.Draining = m.past.Load(), m.drainUntil.Load() != 0
		if epoch := m.active.Load(); epoch > s.Past {
			s.Epoch = epoch
		}
	}
	return s
}

// askRelay answers a relay once there is something that it hasn't heard, or after a while.
func (d *daemon) askRelay(ctx context.Context, word *hostapi.RelayWord) (*hostapi.RelayNews, error) {
	r, id := d.relays, relayID{word.Pid, word.Began}
	r.mu.Lock()
	defer r.mu.Unlock()
	me := r.known[id]
	if me == nil {
		me = &relaySeen{}
		r.known[id] = me
	}
	me.word = *word
	me.asks++
	r.stir() // another may have to leave, now that this one is there
	defer func() { me.asks, me.since = me.asks-1, time.Now() }()
	wait := time.NewTimer(newsWait)
	defer wait.Stop()
	for {
		leave := r.replaced(me)
		if word.Heard != r.number || leave && !word.Leaving {
			return r.news(d.servers(), leave), nil
		}
		changed := r.changed
		r.mu.Unlock()
		var over bool
		select {
		case <-changed:
		case <-wait.C:
			over = true
		case <-ctx.Done():
			over = true
		}
		r.mu.Lock()
		if over {
			return r.news(d.servers(), leave), nil
		}
	}
}

func (d *daemon) servers() []string {
	var out []string
	for _, s := range d.sessions.Status() {
		out = append(out, s.URL)
	}
	return out
}

// news are all there are. The caller holds mu.
func (r *relays) news(servers []string, leave bool) *hostapi.RelayNews {
	n := &hostapi.RelayNews{Number: r.number, Tasks: slices.Collect(maps.Values(r.tasks)), Leave: leave}
	for _, s := range servers {
		g, heard := r.gateways[s]
		n.Servers = append(n.Servers, hostapi.ServerGateways{Server: s, Heard: heard, Gateways: g})
	}
	return n
}

// there says whether the relay lives, as far as is known.
func (r *relaySeen) there() bool { return r.asks > 0 || time.Since(r.since) < relayGone }

// replaced says that a younger relay serves wherever this one does. The caller holds mu.
func (r *relays) replaced(old *relaySeen) bool {
	for _, next := range r.known {
		if next.word.Began > old.word.Began && next.there() && !next.word.Leaving && next.word.Heard == r.number && next.reaches(old) {
			return true
		}
	}
	return false
}

// reaches says whether the relay is connected to all gateways that another one is.
func (r *relaySeen) reaches(other *relaySeen) bool {
	connected := map[string]bool{}
	for _, g := range r.word.Gateways {
		connected[string(g.PublicKey)] = g.Connections > 0
	}
	return !slices.ContainsFunc(other.word.Gateways, func(g hostapi.GatewayState) bool { return g.Connections > 0 && !connected[string(g.PublicKey)] })
}

// words are what the relays that are there said last, the youngest first. The caller holds
// mu.
func (r *relays) words() []hostapi.RelayWord {
	var out []hostapi.RelayWord
	for id, k := range r.known {
		if !k.there() {
			delete(r.known, id)
			continue
		}
		out = append(out, k.word)
	}
	slices.SortFunc(out, func(a, b hostapi.RelayWord) int { return cmp.Compare(b.Began, a.Began) })
	return out
}

// idle says whether no relay has a connection to a draining task any more.
func (r *relays) idle(lease wire.LeaseID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.began) < relayGone {
		return false // the relays of the last hostd may not have found this one yet
	}
	return !slices.ContainsFunc(r.words(), func(w hostapi.RelayWord) bool { return w.Heard != r.number || slices.Contains(w.Busy, uint64(lease)) })
}

// usersFault says in plain words why no user reaches this host's services; "": they may, or
// there are none.
func (r *relays) usersFault() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.tasks) == 0 {
		return ""
	}
	words := r.words()
	if len(words) == 0 {
		return "no relay runs"
	}
	for _, w := range words { // an older one may still serve
		if slices.ContainsFunc(w.Gateways, func(g hostapi.GatewayState) bool { return g.Connections > 0 }) {
			return ""
		}
	}
	var faults []string
	for _, g := range words[0].Gateways {
		faults = append(faults, cmp.Or(g.Error, g.Address+": not connected yet"))
	}
	if len(faults) == 0 {
		return "the settlement servers have named no gateway"
	}
	return fmt.Sprintf("none of %d gateways can be reached: %s", len(faults), strings.Join(faults, "; "))
}

// list are the relays, for who asks how the host fares.
func (r *relays) list() []hostapi.RelayWord {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.words()
}

// users is what went between the task and its users; nil: it has no service.
func (t *task) users() *hostapi.UserTraffic {
	if t.service == nil {
		return nil
	}
	from, to, err := traffic.Read(t.dir)
	if err != nil {
		t.log.Warn("users' bytes can't be read", "error", err)
	}
	return &hostapi.UserTraffic{FromUsers: from, ToUsers: to}
}
