package enforce

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/raftstore"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
)

// world is an enforcer on a real node, with witnesses and a Nomad that say what
// a test wants. Host 1 has lease 1, host 2 lease 2.
type world struct {
	t       testing.TB
	node    *node.Node
	log     bytes.Buffer
	silent  map[uint32]time.Duration   // here
	answers map[string][]time.Duration // of the other witnesses, by name: hosts 1 and 2
	lost    map[string]error           // allocations that Nomad has lost: nil
	flock   bool                       // hosts fell silent together
	ledFor  time.Duration              // without a pause
}

func newWorld(t testing.TB) *world {
	t.Helper()
	w := &world{t: t, silent: map[uint32]time.Duration{}, answers: map[string][]time.Duration{}, lost: map[string]error{}, ledFor: time.Hour}
	rc := raftstore.Default()
	rc.ID, rc.BindAddr, rc.Bootstrap = "s1", "127.0.0.1:0", []raftstore.Peer{{ID: "s1"}}
	rc.Fatal = func(err error) { t.Error(err) }
	var err error
	if w.node, err = node.Open(node.Config{Raft: rc, DataDir: filepath.Join(t.TempDir(), "data")}, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := w.node.Close(); err != nil {
			t.Error(err)
		}
	})
	if err := w.node.WaitLeader(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i, c := range []ledger.Command{
		&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD},
		&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e15, Ref: "p"},
		&ledger.Mint{Amount: 1e15, Ref: "g"}, &ledger.SetRate{NUSDPerJoule: 1e9},
		&ledger.CreateSupplier{Name: "lab"},
		&ledger.EnrollHost{Name: "h1", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}},
		&ledger.EnrollHost{Name: "h2", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{2}},
		&ledger.SetOffer{Host: "h1", Prices: ledger.Prices{Base: 360e9}}, &ledger.SetOffer{Host: "h2", Prices: ledger.Prices{Base: 360e9}},
		&ledger.OpenLease{Host: "h1", Namespace: "acme", Job: "j", Group: "g", Task: "main", Alloc: "a1", Invocation: "i", Resources: ledger.Resources{MilliCores: 1000}},
		&ledger.OpenLease{Host: "h2", Namespace: "acme", Job: "j", Group: "g", Task: "main", Alloc: "a2", Invocation: "i", Resources: ledger.Resources{MilliCores: 1000}},
		&ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: 1e6, UnbondMs: 86_400_000}},
		&ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: 3_600_000, RepeatMs: 3_600_000, DayCapPPM: 1_000_000, Rules: []ledger.FineRule{
			{Reason: ledger.FineEquivocation, SharePPM: 100_000, RepeatPPM: 1_000_000},
			{Reason: ledger.FineHostLost, SharePPM: 500_000, RepeatPPM: 1_000_000}}}},
	} {
		w.do(fmt.Sprint("k", i), c)
	}
	return w
}

func (w *world) do(key string, c ledger.Command) ledger.Result {
	w.t.Helper()
	res, err := w.node.Submit(w.t.Context(), ledger.Envelope{Key: key, Command: c})
	if err == nil {
		err = res.Err()
	}
	if err != nil {
		w.t.Fatalf("%T: %v", c, err)
	}
	return res
}

// Heard implements silence.Witnesses: this server and two more.
func (w *world) Heard(_ context.Context, hosts []uint32) ([][]time.Duration, int) {
	here := make([]time.Duration, len(hosts))
	for i, h := range hosts {
		here[i] = w.silent[h]
	}
	out := [][]time.Duration{here}
	for _, all := range w.answers {
		ages := make([]time.Duration, len(hosts))
		for i, h := range hosts {
			ages[i] = all[h-1]
		}
		out = append(out, ages)
	}
	return out, 3
}

// Lost implements Allocations.
func (w *world) Lost(_ context.Context, alloc string) (bool, error) {
	err, ok := w.lost[alloc]
	return ok && err == nil, err
}

func (w *world) enforcer(mode Mode) *Enforcer {
	cfg := Default()
	cfg.Mode, cfg.Rules.MassPPM = mode, 500_000
	return New(cfg, Deps{Node: w.node, Witnesses: w, Nomad: w, LeaderSince: func(time.Duration) time.Time { return time.Now().Add(-w.ledFor) },
		Heard: func(h uint32) time.Duration { return w.silent[h] }, InMassFailure: func(uint32) bool { return w.flock }}, slog.New(slog.NewTextHandler(&w.log, nil)))
}

// dead makes host 1 lost to every observer.
func (w *world) dead() {
	w.silent[1], w.answers["s2"], w.lost["a1"] = time.Hour, []time.Duration{time.Hour, 0}, nil
}

func (w *world) entries() uint64 { return w.node.Status().Entries }

func (w *world) read(fn func(*ledger.Ledger)) {
	w.t.Helper()
	if err := w.node.Read(w.t.Context(), func(l *ledger.Ledger) error { fn(l); return nil }); err != nil {
		w.t.Fatal(err)
	}
}

// A host that is lost to a majority of the servers and to Nomad has its leases
// closed, and its supplier is fined by the schedule with that entry as the
// evidence: once, whoever leads. The supplier's other host goes on.
func TestLostHostIsFined(t *testing.T) {
	w := newWorld(t)
	w.dead()
	for range 3 {
		if err := w.enforcer(On).reconcile(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	w.read(func(l *ledger.Ledger) {
		one, _ := l.Lease(1)
		two, _ := l.Lease(2)
		if one.Reason != ledger.CloseHostLost || two.Reason != ledger.CloseNone {
			t.Errorf("got leases closed for %v and %v, want host lost and none", one.Reason, two.Reason)
		}
		o, ok := l.Offence(1, ledger.FineHostLost)
		f, _ := l.Fine(1)
		if !ok || l.FineCount() != 1 || f.State != ledger.FineInEscrow || f.Plan.Lease != 1 || f.Proposed != "" ||
			len(f.Case.Evidence) != 1 || f.Case.Evidence[0] != o.Evidence || f.Plan.Schedule != 1e6 {
			t.Errorf("got %d fines, the first %+v, want one of half the required 2e6 nJ with evidence %+v", l.FineCount(), f, o)
		}
	})
	if n := strings.Count(w.log.String(), "is fined"); n != 1 {
		t.Errorf("the log says %d times that it is fined:\n%s", n, &w.log)
	}
}

// An equivocation needs no more than the ledger's own evidence.
func TestEquivocationIsFined(t *testing.T) {
	w := newWorld(t)
	for _, ms := range []uint64{1, 0} { // the second: another content under one sequence
		res, err := w.node.Submit(t.Context(), ledger.Envelope{Command: &ledger.UsageBatch{Host: 1, Records: []ledger.Record{{Lease: 1, Seq: 1, Epoch: 1,
			Known: ledger.KnownAll, Active: ledger.Totals{WallMs: ms}}}}})
		if err != nil || res.Code != ledger.CodeOK {
			t.Fatalf("got %+v, %v", res, err)
		}
	}
	e := w.enforcer(On)
	for range 2 {
		if err := e.reconcile(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	w.read(func(l *ledger.Ledger) {
		if f, _ := l.Fine(1); l.FineCount() != 1 || f.Plan.Reason != ledger.FineEquivocation || f.Plan.Lease != 1 {
			t.Errorf("got %d fines, the first %+v", l.FineCount(), f)
		}
	})
}

// While no stake is required a fine would be nothing: the offence waits, the log
// says once what to do, and the fine is issued when that is done. One within the
// schedule's grace is 0 and is issued all the same.
func TestOffencesWaitForAStakePolicy(t *testing.T) {
	w := newWorld(t)
	w.do("none", &ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{UnbondMs: 86_400_000}})
	w.do("grace", &ledger.SetFineSchedule{FineSchedule: ledger.FineSchedule{AppealMs: 3_600_000, RepeatMs: 3_600_000, DayCapPPM: 1_000_000, Rules: []ledger.FineRule{
		{Reason: ledger.FineHostLost, SharePPM: 500_000, Grace: 1, RepeatPPM: 1_000_000}}}})
	for _, lease := range []ledger.LeaseID{1, 2} {
		w.do(fmt.Sprint("lost", lease), &ledger.CloseLease{Lease: lease, Reason: ledger.CloseHostLost})
	}
	before := w.entries()
	simulated, e := w.enforcer(Simulate), w.enforcer(On)
	for _, e := range []*Enforcer{simulated, e, e} {
		if err := e.reconcile(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if now := w.entries(); now != before {
		t.Errorf("fines of nothing made entries %d to %d", before+1, now)
	}
	if log := w.log.String(); strings.Count(log, "joule policy stake") != 2 || strings.Contains(log, "fine_nj") {
		t.Errorf("got the log\n%s\nwant what to do, once from each enforcer", log)
	}
	w.do("some", &ledger.SetStakePolicy{StakePolicy: ledger.StakePolicy{BasePerHost: 1e6, UnbondMs: 86_400_000}})
	if err := e.reconcile(t.Context()); err != nil {
		t.Fatal(err)
	}
	w.read(func(l *ledger.Ledger) {
		first, _ := l.Fine(1)
		second, _ := l.Fine(2)
		if l.FineCount() != 2 || first.Plan.Schedule != 0 || second.Plan.Schedule != 1e6 {
			t.Errorf("got %d fines, %+v and %+v, want one within the grace and one of half the required 2e6 nJ", l.FineCount(), first.Plan, second.Plan)
		}
	})
}

// While fines are simulated, or off, the customer gets the rest of the hold back all
// the same, and nothing is left that a supplier could be fined for when they are on.
func TestLostLeaseIsClosedWithoutFine(t *testing.T) {
	for mode, said := range map[Mode]int{Simulate: 1, Off: 0} {
		w := newWorld(t)
		w.dead()
		for range 3 {
			if err := w.enforcer(mode).reconcile(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.enforcer(On).reconcile(t.Context()); err != nil {
			t.Fatal(err)
		}
		w.closedWithoutFine()
		if n := strings.Count(w.log.String(), "SIMULATED: a host is lost"); n != said || said > 0 && !strings.Contains(w.log.String(), "host=h1 lease=1 allocation=a1 fine_nj=1000000") {
			t.Errorf("mode %d: got %d simulated fines, want %d:\n%s", mode, n, said, &w.log)
		}
	}
}

// closedWithoutFine wants lease 1 closed and its hold free, lease 2 open, and no
// offence.
func (w *world) closedWithoutFine() {
	w.t.Helper()
	w.read(func(l *ledger.Ledger) {
		one, _ := l.Lease(1)
		two, _ := l.Lease(2)
		if one.Reason != ledger.CloseOperator || one.Hold != 0 || two.Reason != ledger.CloseNone {
			w.t.Errorf("got lease 1 closed for %v with a hold of %d, lease 2 for %v, want operator, 0 and none\n%s", one.Reason, one.Hold, two.Reason, &w.log)
		}
		if l.OffenceCount() != 0 || l.FineCount() != 0 {
			w.t.Errorf("got %d offences and %d fines, want none", l.OffenceCount(), l.FineCount())
		}
	})
}

// An allocation that Nomad has forgotten keeps no hold, and proves nothing. That goes
// for hosts that fell silent together, too.
func TestForgottenAllocation(t *testing.T) {
	for _, flock := range []bool{false, true} {
		w := newWorld(t)
		w.dead()
		w.flock, w.lost["a1"] = flock, fmt.Errorf("%w: a1", nomad.ErrNoAllocation)
		for range 2 {
			if err := w.enforcer(On).reconcile(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		w.closedWithoutFine()
	}
}

// Offences that the ledger has are not fined while that is simulated; the log says
// what it would come to.
func TestSimulation(t *testing.T) {
	w := newWorld(t)
	e := w.enforcer(Simulate)
	w.do("c", &ledger.CloseLease{Lease: 1, Reason: ledger.CloseHostLost})
	before := w.entries()
	for range 3 {
		if err := e.reconcile(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	if strings.Count(w.log.String(), "SIMULATED: an offence would be fined") != 1 || !strings.Contains(w.log.String(), "fine_nj=1000000") || w.entries() != before {
		t.Errorf("got entries %d to %d and the log\n%s", before+1, w.entries(), &w.log)
	}
}

// Rule T3: what may be the observers' own fault fines nobody.
func TestObserversFaultsFineNobody(t *testing.T) {
	for name, spoil := range map[string]func(*world){
		"it was elected or paused lately": func(w *world) { w.ledFor = 9 * time.Minute },
		"one of three servers is there":   func(w *world) { clear(w.answers) },
		"another server hears the host":   func(w *world) { w.answers["s3"] = []time.Duration{time.Second, 0} },
		"every host is silent": func(w *world) {
			w.silent[2] = time.Hour
		},
		"Nomad has not given it up": func(w *world) { delete(w.lost, "a1") },
		"it fell silent with many":  func(w *world) { w.flock = true },
		"Nomad does not answer":     func(w *world) { w.lost["a1"] = fmt.Errorf("%w: refused", nomad.ErrUnreachable) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.dead()
			e := w.enforcer(On)
			spoil(w)
			before := w.entries()
			for range 2 {
				if err := e.reconcile(t.Context()); err != nil && !errors.Is(err, nomad.ErrUnreachable) {
					t.Fatal(err)
				}
			}
			if now := w.entries(); now != before {
				t.Errorf("it made entries %d to %d:\n%s", before+1, now, &w.log)
			}
		})
	}
}
