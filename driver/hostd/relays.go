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
	relayPollWait = 10 * time.Second // how long a poll waits for an update
	relayGone     = time.Second      // a relay that hasn't polled for this long counts as gone
)

// relays tracks the processes that carry users' connections to this host's tasks. They
// long-poll for updates; hostd never calls them.
type relays struct {
	began time.Time

	mu       sync.Mutex
	number   uint64 // of the current update; unique among all hostds since boot
	tasks    map[wire.LeaseID]hostapi.ServedTask
	callers  map[wire.LeaseID]*caller
	gateways map[string][]hostapi.Gateway // by the server that has named them to this hostd
	known    map[relayID]*knownRelay
	changed  chan struct{} // closed and replaced to wake waiting polls
}

// relayID is a relay's pid and start.
type relayID struct {
	pid   int
	began int64
}

type knownRelay struct {
	status   hostapi.RelayStatus // last reported
	polls    int                 // waiting now
	lastPoll time.Time           // when its last poll ended
}

func newRelays() *relays {
	return &relays{began: time.Now(), number: uint64(machine.Boot()), tasks: map[wire.LeaseID]hostapi.ServedTask{},
		gateways: map[string][]hostapi.Gateway{}, callers: map[wire.LeaseID]*caller{}, known: map[relayID]*knownRelay{}, changed: make(chan struct{})}
}

// wakePolls makes all waiting polls check for an update. The caller holds mu.
func (r *relays) wakePolls() {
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
	r.wakePolls()
}

// publishService tells the relays at once whether users may reach the task.
func (t *task) publishService() {
	t.publishCaller()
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
	// Read with mu held, so that the last caller stores the latest state.
	if t.hasExited() {
		delete(r.tasks, lease)
	} else {
		r.tasks[lease] = t.servedTask(lease)
	}
	if now, has := r.tasks[lease]; now != before || has != had {
		r.number++
		r.wakePolls()
	}
}

// servedTask describes the task for relays.
func (t *task) servedTask(lease wire.LeaseID) hostapi.ServedTask {
	s := hostapi.ServedTask{Lease: uint64(lease), Runs: stage(t.stage.Load()) == running, Port: t.service.Port, Dir: t.dir, Strict: t.strict,
		Namespace: t.service.Namespace, Private: t.service.Private}
	if m := t.member.Load(); m != nil {
		s.Past, s.Draining = m.past.Load(), m.drainUntil.Load() != 0
		if epoch := m.active.Load(); epoch > s.Past && (m.promoted.Load() || t.pool.PromoteCommand() == nil) {
			s.Epoch = epoch
		}
	}
	return s
}

// handleRelayPoll records a relay's status, and answers once there is an update for it or
// the poll times out.
func (d *daemon) handleRelayPoll(ctx context.Context, status *hostapi.RelayStatus) (*hostapi.RelayUpdate, error) {
	r, id := d.relays, relayID{status.Pid, status.Began}
	r.mu.Lock()
	defer r.mu.Unlock()
	relay := r.known[id]
	if relay == nil {
		relay = &knownRelay{}
		r.known[id] = relay
	}
	// A poll that the relay has cancelled can arrive after the next one, on another connection.
	if status.Poll >= relay.status.Poll {
		relay.status = *status
		r.tellCallers(status)
	}
	relay.polls++
	r.wakePolls() // this relay may replace an older one
	defer func() { relay.polls, relay.lastPoll = relay.polls-1, time.Now() }()
	wait := time.NewTimer(relayPollWait)
	defer wait.Stop()
	for {
		leave := r.replaced(relay)
		if status.Applied != r.number || leave && !status.Leaving {
			return r.currentUpdate(d.servers(), leave), nil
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
			return r.currentUpdate(d.servers(), leave), nil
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

// currentUpdate returns the complete state for a relay. The caller holds mu.
func (r *relays) currentUpdate(servers []string, leave bool) *hostapi.RelayUpdate {
	n := &hostapi.RelayUpdate{Number: r.number, Tasks: slices.Collect(maps.Values(r.tasks)), Leave: leave}
	for lease, c := range r.callers {
		n.Callers = append(n.Callers, hostapi.Caller{Lease: uint64(lease), Dir: c.task.dir, Names: c.task.reach})
	}
	for _, s := range servers {
		g, reported := r.gateways[s]
		n.Servers = append(n.Servers, hostapi.ServerGateways{Server: s, Reported: reported, Gateways: g})
	}
	return n
}

// alive reports whether the relay is polling or has polled recently.
func (r *knownRelay) alive() bool { return r.polls > 0 || time.Since(r.lastPoll) < relayGone }

// replaced reports whether a newer relay is up to date and connected to all of old's
// gateways. The caller holds mu.
func (r *relays) replaced(old *knownRelay) bool {
	for _, next := range r.known {
		if next.status.Began > old.status.Began && next.alive() && !next.status.Leaving && next.status.Applied == r.number && next.coversGateways(old) && len(next.status.Callers) >= len(old.status.Callers) {
			return true
		}
	}
	return false
}

// coversGateways reports whether r is connected to every gateway that other is connected
// to.
func (r *knownRelay) coversGateways(other *knownRelay) bool {
	connected := map[string]bool{}
	for _, g := range r.status.Gateways {
		connected[string(g.PublicKey)] = g.Connections > 0
	}
	return !slices.ContainsFunc(other.status.Gateways, func(g hostapi.GatewayState) bool { return g.Connections > 0 && !connected[string(g.PublicKey)] })
}

// liveStatuses returns the last status of each live relay, newest first, and forgets dead
// relays. The caller holds mu.
func (r *relays) liveStatuses() []hostapi.RelayStatus {
	var out []hostapi.RelayStatus
	for id, k := range r.known {
		if !k.alive() {
			delete(r.known, id)
			continue
		}
		out = append(out, k.status)
	}
	slices.SortFunc(out, func(a, b hostapi.RelayStatus) int { return cmp.Compare(b.Began, a.Began) })
	return out
}

// idle says whether no relay has a connection to a draining task any more.
func (r *relays) idle(lease wire.LeaseID) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.began) < relayGone {
		return false // the relays of the last hostd may not have found this one yet
	}
	return !slices.ContainsFunc(r.liveStatuses(), func(w hostapi.RelayStatus) bool {
		return w.Applied != r.number || slices.Contains(w.Busy, uint64(lease))
	})
}

// usersFault explains why users can't reach this host's services. It returns "" if they
// can, or if there are no services.
func (r *relays) usersFault() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.tasks) == 0 {
		return ""
	}
	statuses := r.liveStatuses()
	if len(statuses) == 0 {
		return "no relay runs"
	}
	for _, w := range statuses { // an older one may still serve
		if slices.ContainsFunc(w.Gateways, func(g hostapi.GatewayState) bool { return g.Connections > 0 }) {
			return ""
		}
	}
	var faults []string
	for _, g := range statuses[0].Gateways {
		faults = append(faults, cmp.Or(g.Error, g.Address+": not connected yet"))
	}
	if len(faults) == 0 {
		return "the settlement servers have named no gateway"
	}
	return fmt.Sprintf("none of %d gateways can be reached: %s", len(faults), strings.Join(faults, "; "))
}

// list returns the status of each live relay, newest first.
func (r *relays) list() []hostapi.RelayStatus {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.liveStatuses()
}

// userTraffic returns the bytes exchanged between the task and its users; nil if it has no
// service.
func (t *task) userTraffic() *hostapi.UserTraffic {
	if t.service == nil {
		return nil
	}
	from, to, err := traffic.Read(t.dir)
	if err != nil {
		t.log.Warn("users' bytes can't be read", "error", err)
	}
	return &hostapi.UserTraffic{FromUsers: from, ToUsers: to}
}
