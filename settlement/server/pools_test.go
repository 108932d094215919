package server_test

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/leader"
	"github.com/joulecloud/joule/settlement/leader/failover"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/services"
	"github.com/joulecloud/joule/settlement/wire"
	"github.com/joulecloud/joule/settlement/witness"
)

// movePools has the fixture's server hear members, and move slots, as the daemon does.
func (f *fixture) movePools(cfg *server.Config, log *slog.Logger) {
	w, agent := witness.New(), f.agent
	w.Open()
	cfg.Witness, cfg.ServerList = w, agent.ServerList
	agent.SetTermWitness(w)
	loop := leader.New(f.node.LeaderTerm)
	c, err := failover.New(failover.Default(), failover.Deps{Node: f.node, Witness: w, LeaderSince: loop.Since, VotersStableFor: func() time.Duration { return time.Hour },
		Ask: func(ctx context.Context, q []witness.Question) ([][]witness.Answer, int) {
			return agent.Terms(ctx, w, q)
		},
		Notify: func(h wire.HostID, p witness.Place) { f.srv.SendPlace(h, p) }}, log)
	f.ok(err)
	agent.SetController(c)
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	directory := services.New(f.node, w, f.allocs, log)
	cfg.Services = directory
	wg.Go(func() { directory.Run(ctx) })
	wg.Go(func() { loop.Run(ctx, c.Run) })
	f.stopPools = func() { cancel(); wg.Wait() }
}

// openMember opens a lease for an allocation.
func (f *fixture) openMember(host string, key ed25519.PrivateKey, alloc string) *joulev1.OpenLeaseResponse {
	f.t.Helper()
	r, err := f.hosts().OpenLease(f.t.Context(), &joulev1.OpenLeaseRequest{
		Auth:    signed(key, host, "OpenLease", wire.OpenLeaseBody(alloc, "main", "i1"), time.Now()),
		AllocId: alloc, Task: "main", Invocation: "i1"})
	f.ok(err)
	return r
}

// member is a host with one member of a pool, as a test plays it.
type member struct {
	s      *session
	lease  uint64
	silent bool
	sham   bool // it says that it stands by, and never runs

	mu      sync.Mutex
	m       joulev1.Member
	heardOf string // addresses of gateways
}

// playedSlotLease is what a played member asks for. It is long, as a busy host's is, so that no stall of the machine moves a slot.
const playedSlotLease = 3 * time.Second

// play beats until the test ends, and follows what it is told.
func (f *fixture) play(host string, key ed25519.PrivateKey, alloc string) *member {
	f.t.Helper()
	lease := f.openMember(host, key, alloc)
	s, err := f.connect(host, "crowd", key)
	f.ok(err)
	p := &member{s: s, lease: lease.LeaseId, m: joulev1.Member{LeaseId: lease.LeaseId, Epoch: lease.Epoch, Ready: true}}
	go func() {
		for number := uint64(1); ; number++ {
			p.mu.Lock()
			m := &joulev1.Member{LeaseId: p.m.LeaseId, Epoch: p.m.Epoch, Ready: p.m.Ready, GivenUp: p.m.GivenUp}
			silent := p.silent
			p.mu.Unlock()
			if !silent && s.stream.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Heartbeat{Heartbeat: &joulev1.Heartbeat{
				Number: number, TermMs: uint32(playedSlotLease.Milliseconds()), LeaseIds: []uint64{lease.LeaseId}, Members: []*joulev1.Member{m}}}}) != nil {
				return
			}
			time.Sleep(50 * time.Millisecond)
		}
	}()
	go func() {
		for {
			m, err := s.stream.Receive()
			if err != nil {
				return
			}
			if list := m.GetGateways(); list != nil {
				p.mu.Lock()
				p.heardOf = ""
				for _, g := range list.Gateways {
					p.heardOf += g.Address
				}
				p.mu.Unlock()
			}
			for _, place := range append(m.GetHeartbeatAck().GetPlaces(), m.GetPlaces().GetPlaces()...) {
				p.heed(place)
			}
		}
	}()
	return p
}

func (p *member) heed(place *joulev1.Place) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case place.GiveUp:
		p.m.GivenUp, p.m.Epoch = max(p.m.GivenUp, place.Epoch), 0
	case place.Taken:
		p.m.Epoch = 0
	case place.Epoch > max(p.m.Epoch, p.m.GivenUp) && !p.sham:
		p.m.Epoch = place.Epoch
	}
}

func (p *member) fallSilent(silent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.silent = silent
}

// A pool's slot is moved on request, as a rehearsal, and when its holder falls silent; and
// customers see how.
func TestPools(t *testing.T) {
	f := start(t)
	f.world()
	for alloc, host := range map[string]string{"p1": "h1", "p2": "h2"} {
		f.allocs.tasks[alloc] = &nomad.Task{Namespace: "acme", Job: "llm", Group: "serve", Name: "main", Host: host, MilliCores: 2000, MemoryMiB: 64, Slots: 1, Count: 2}
	}
	one := f.play("h1", f.key, "p1")
	two := f.play("h2", f.other, "p2")
	state := func() string {
		r, err := f.api.GetPool(t.Context(), &joulev1.GetPoolRequest{Job: "llm"})
		f.ok(err)
		var b strings.Builder
		for _, m := range r.Members {
			b.WriteString(m.Host + " " + m.State + ", ")
		}
		if n := len(r.Moves); n > 0 {
			b.WriteString(r.Moves[n-1].Why + ", fault: " + r.Moves[n-1].Fault)
		}
		return b.String()
	}
	await := func(want string) {
		t.Helper()
		got := ""
		for deadline := time.Now().Add(time.Minute); time.Now().Before(deadline); {
			if got = state(); got == want {
				return
			}
			time.Sleep(50 * time.Millisecond)
		}
		t.Fatalf("got %q, want %q", got, want)
	}
	await("h1 active, h2 standing by, ")
	time.Sleep(failover.Default().Guard.Watch)

	r, err := f.api.MoveSlot(t.Context(), &joulev1.MoveSlotRequest{Job: "llm", Drill: true})
	f.ok(err)
	if m := r.Move; m.FromLease != one.lease || m.ToLease != two.lease || m.Epoch != 2 || m.RunsUs < m.ActivatedUs || m.ActivatedUs < m.SuspendedUs {
		t.Errorf("a drill: got %v", m)
	}
	await("h2 active, h1 standing by, drill, fault: none")
	_, err = f.api.MoveSlot(t.Context(), &joulev1.MoveSlotRequest{Job: "llm", ToLease: two.lease})
	if reason(err) != joulev1.ErrorReason_ERROR_REASON_INSUFFICIENT || !strings.Contains(err.Error(), "isn't a ready standby") {
		t.Errorf("a slot for its own holder: got %v", err)
	}

	two.fallSilent(true)
	await("h1 active, h2 silent, host silent, fault: supplier")
	two.fallSilent(false)
	await("h1 active, h2 standing by, host silent, fault: supplier")
	moves, err := f.agent.Moves(t.Context(), 1)
	if err = errors.Join(err); err != nil || len(moves.GetMoves()) != 2 {
		t.Fatalf("got moves %v, %v, want 2", moves, err)
	}
	if took := time.Duration(moves.Moves[1].ActivatedUs-moves.Moves[1].LastBeatUs) * time.Microsecond; took < playedSlotLease {
		t.Errorf("the slot moved %s after the last heartbeat, within the term of %s", took, playedSlotLease)
	}
}

// A standby that doesn't take over in a drill loses its lease, and the slot goes to another.
func TestFailedDrill(t *testing.T) {
	testkit.Slow(t)
	f := start(t)
	f.world()
	for alloc, host := range map[string]string{"p1": "h1", "p2": "h2"} {
		f.allocs.tasks[alloc] = &nomad.Task{Namespace: "acme", Job: "llm", Group: "serve", Name: "main", Host: host, MilliCores: 2000, MemoryMiB: 64, Slots: 1, Count: 2}
	}
	one := f.play("h1", f.key, "p1")
	two := f.play("h2", f.other, "p2")
	two.mu.Lock()
	two.sham = true
	two.mu.Unlock()
	time.Sleep(failover.Default().Guard.Watch + 200*time.Millisecond)
	_, err := f.api.MoveSlot(t.Context(), &joulev1.MoveSlotRequest{Job: "llm", Drill: true})
	if want := fmt.Sprintf("its lease L%d has ended", two.lease); err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
	// The drill's answer may come before the slot has moved back.
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		r, err := f.api.GetPool(t.Context(), &joulev1.GetPoolRequest{Job: "llm"})
		f.ok(err)
		if len(r.Members) == 1 && r.Members[0].LeaseId == one.lease && r.Members[0].State == "active" {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("got %v, want the slot back with lease L%d", r.Members, one.lease)
		}
	}
}

func TestADrillTakesTheFirstSlotOfAPoolThatHasShrunk(t *testing.T) {
	f := start(t)
	f.world()
	for alloc, host := range map[string]string{"p1": "h1", "p2": "h2", "p3": "h1"} {
		f.allocs.tasks[alloc] = &nomad.Task{Namespace: "acme", Job: "llm", Group: "serve", Name: "main", Host: host, MilliCores: 2000, MemoryMiB: 64, Slots: 2, Count: 3, Scaled: true}
	}
	first := f.openMember("h1", f.key, "p1")
	holder := f.play("h2", f.other, "p2")
	for i, command := range []ledger.Command{
		&ledger.SizePool{Pool: 1, Slots: 1},
		&ledger.CloseLease{Lease: ledger.LeaseID(first.LeaseId), Reason: ledger.CloseOperator},
		&ledger.FreeSlot{Slot: 1, Epoch: 1},
	} {
		_, err := f.node.Submit(t.Context(), ledger.Envelope{Key: fmt.Sprint("shrink-", i), Command: command})
		f.ok(err)
	}
	f.play("h1", f.key, "p3")
	hasStandby := func() error {
		pool := testkit.Must(f.api.GetPool(t.Context(), &joulev1.GetPoolRequest{Job: "llm"})).Pool
		if pool.Ready != 1 {
			return fmt.Errorf("got %v", pool)
		}
		return nil
	}
	for _, request := range []*joulev1.MoveSlotRequest{{Drill: true}, {ToLease: holder.lease}, {Slot: 2}} {
		testkit.Eventually(t, time.Minute, "ready standby", hasStandby)
		request.Job = "llm"
		r, err := f.api.MoveSlot(t.Context(), request)
		if err != nil || r.Move.Slot != 2 {
			t.Fatalf("%v: got %v, %v, want a move of slot 2", request, r, err)
		}
	}
	_, err := f.api.MoveSlot(t.Context(), &joulev1.MoveSlotRequest{Job: "llm", Slot: 1})
	if err == nil || !strings.Contains(err.Error(), "no such slot") {
		t.Errorf("slot 1: got %v", err)
	}
}
