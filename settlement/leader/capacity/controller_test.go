package capacity

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/services"
	"github.com/joulecloud/joule/settlement/witness"
)

// world is a pool on a real ledger, with a Nomad and users of the test's own.
type world struct {
	t   *testing.T
	c   *Controller
	w   *witness.Witness
	now time.Time

	mu     sync.Mutex
	l      *ledger.Ledger
	n      int
	spared []ledger.LeaseID
	asks   float64
	known  bool
	busy   map[ledger.LeaseID]uint32
	policy *nomad.Scaling
	rests  []ledger.LeaseID
	gpus   uint32 // of each task that starts from now on

	count   int
	index   uint64
	refuses error
	scaled  []string  // counts that Nomad was given, with why
	slow    chan bool // if set, Nomad answers about a group only once this is closed
}

func (w *world) ReadHere(fn func(*ledger.Ledger)) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	fn(w.l)
	return nil
}

func (w *world) Submit(_ context.Context, env ledger.Envelope) (ledger.Result, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.do(env.Command), nil
}

// do carries a command out; mu is held, or nobody else knows w.
func (w *world) do(cmd ledger.Command) ledger.Result {
	w.n++
	res := w.l.Apply(ledger.Time(w.now.UnixMilli()), &ledger.Envelope{Key: fmt.Sprint(w.n), Command: cmd})
	w.l.TakeEntries()
	return res
}

func (w *world) Group(context.Context, string, string, string) (*nomad.Group, error) {
	if w.slow != nil {
		<-w.slow
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	g := &nomad.Group{Count: w.count, Index: w.index, Numbers: map[string]int{}}
	for i := range w.count {
		g.Numbers[alloc(i)] = i
	}
	return g, nil
}

func (w *world) Scale(_ context.Context, _, _, _ string, count *int, index uint64, why string) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.refuses != nil {
		return w.refuses
	}
	if count == nil {
		w.scaled = append(w.scaled, why)
		return nil
	}
	if index != w.index {
		w.t.Errorf("the count is set by index %d, want %d", index, w.index)
	}
	w.scaled = append(w.scaled, fmt.Sprintf("%d: %s", *count, why))
	w.run(*count)
	return nil
}

func alloc(i int) string { return fmt.Sprintf("a%d", i) }

// run has Nomad run so many tasks; mu is held, or nobody else knows w.
func (w *world) run(count int) {
	for id := range w.l.LeaseCount() {
		if le, _ := w.l.Lease(id + 1); le.Reason == ledger.CloseNone && slices.Index(names(count), le.Alloc) < 0 {
			if le.Slot != 0 {
				w.t.Errorf("%s was ended while it had a slot", le.Alloc)
			}
			w.do(&ledger.CloseLease{Lease: le.ID, Reason: ledger.CloseOperator})
		}
	}
	for i := w.count; i < count; i++ {
		w.do(&ledger.OpenLease{Host: fmt.Sprint("h", i), Namespace: "acme", Job: "j", Group: "g", Task: "t", Alloc: alloc(i), Invocation: fmt.Sprint(w.n),
			Resources: ledger.Resources{MilliCores: 1000, GPUs: w.gpus}, Slots: 1})
	}
	w.count = count
	w.index++
}

func names(n int) (out []string) {
	for i := range n {
		out = append(out, alloc(i))
	}
	return out
}

func newWorld(t *testing.T, policy nomad.Scaling, count int) *world {
	w := &world{t: t, l: ledger.New(), w: witness.New(), now: time.Now(), known: true, policy: &policy}
	for _, cmd := range []ledger.Command{&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD},
		&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e15, Ref: "p"}, &ledger.SetRate{NUSDPerJoule: 1e9}, &ledger.CreateSupplier{Name: "lab"}} {
		w.do(cmd)
	}
	for i := range 20 {
		host := fmt.Sprint("h", i)
		w.do(&ledger.EnrollHost{Name: host, Supplier: "lab", Class: ledger.ClassDatacenter, PublicKey: [32]byte{byte(i + 1)}})
		w.do(&ledger.SetOffer{Host: host, Prices: ledger.Prices{Base: 1000}})
	}
	w.run(count)
	w.c = New(Deps{Node: w, Witness: w.w, Jobs: w, Services: w.services,
		Drain: func(_ ledger.PoolID, leases []ledger.LeaseID) { w.spared = leases },
		Demand: func(ledger.PoolID) (Demand, bool) {
			w.mu.Lock()
			defer w.mu.Unlock()
			return Demand{Load: Load{w.asks, w.asks}, Leases: w.busy}, w.known
		},
		Release: func(_ ledger.PoolID, leases []ledger.LeaseID) {
			w.mu.Lock()
			defer w.mu.Unlock()
			w.rests = leases
		}}, slog.New(slog.DiscardHandler))
	return w
}

func (w *world) services() []*services.Service {
	w.mu.Lock()
	defer w.mu.Unlock()
	s := &services.Service{Service: nomad.Service{Namespace: "acme", Job: "j", Group: "g", Scaling: w.policy, Active: 2}, Pool: 1}
	for id := range w.l.LeaseCount() {
		if le, _ := w.l.Lease(id + 1); le.Reason == ledger.CloseNone {
			s.Members = append(s.Members, le.ID)
			w.w.Heartbeat(w.l, le.Host, []witness.Member{{Lease: le.ID, Epoch: le.Epoch, Ready: true}}, 0)
		}
	}
	return []*services.Service{s}
}

// pass lets seconds pass. Slots move as package failover has them move.
func (w *world) pass(seconds int) *world {
	for range seconds {
		w.now = w.now.Add(time.Second)
		w.c.reconcile(w.t.Context(), w.now, nil)
		w.c.inFlight.Wait()
		w.mu.Lock()
		w.move()
		w.mu.Unlock()
	}
	return w
}

func (w *world) move() {
	p, _ := w.l.Pool(1)
	held := 0
	for _, at := range w.l.SlotsOf(1, nil) {
		if s, _ := w.l.Slot(at); s.Holder != 0 {
			held++
		}
	}
	for _, at := range w.l.SlotsOf(1, nil) {
		s, _ := w.l.Slot(at)
		switch {
		case s.Holder != 0 && held > int(p.Slots) && slices.Contains(w.rests, s.Holder):
			w.do(&ledger.FreeSlot{Slot: at, Epoch: s.Epoch})
			held--
		case s.Holder == 0 && held < int(p.Slots):
			for id := range w.l.LeaseCount() {
				if le, _ := w.l.Lease(id + 1); le.Reason == ledger.CloseNone && le.Slot == 0 && !slices.Contains(w.rests, le.ID) {
					w.do(&ledger.ActivateSlot{Slot: at, After: s.Epoch, Lease: le.ID, Why: ledger.MoveNeeded})
					held++
					break
				}
			}
		}
	}
}

// want checks who answers, and how many tasks Nomad runs.
func (w *world) want(holders string, count int) *world {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	var got []string
	for id := range w.l.LeaseCount() {
		if le, _ := w.l.Lease(id + 1); le.Slot != 0 {
			got = append(got, le.Alloc)
		}
	}
	slices.Sort(got)
	if strings.Join(got, " ") != holders || w.count != count {
		w.t.Errorf("got %v of %d, want %s of %d; Nomad was told %q", got, w.count, holders, count, w.scaled)
	}
	return w
}

// A pool grows into its standbys and has Nomad start more; it gives tasks back that Nomad ends
// first, and none of them while it has a slot or anything to do.
func TestPoolFollowsDemand(t *testing.T) {
	w := newWorld(t, nomad.Scaling{Max: 8, Target: 10, Idle: 10 * time.Second, Standby: 1}, 2)
	w.pass(1).want("a0", 2)
	w.asks = 35
	w.pass(2).want("a0 a1 a2 a3 a4", 6)
	w.pass(60).want("a0 a1 a2 a3 a4", 6)
	w.asks = 1
	w.pass(9).want("a0 a1 a2 a3 a4", 6)
	// The others end, but for one that is busy.
	var last ledger.Lease
	for id := range w.l.LeaseCount() {
		if le, _ := w.l.Lease(id + 1); le.Alloc == "a4" {
			last = le
		}
	}
	w.busy = map[ledger.LeaseID]uint32{last.ID: 1}
	w.pass(60).want("a0 a4", 6) // Nomad would end a4: a0 has taken over
	if !slices.Contains(w.spared, last.ID) {
		t.Errorf("gateways spare %v, want %d among them", w.spared, last.ID)
	}
	deposed, depose := context.WithCancel(t.Context())
	depose()
	if w.c.Run(deposed); len(w.spared) > 0 {
		t.Errorf("who doesn't lead any more has gateways spare %v", w.spared)
	}
	w.busy = nil
	w.pass(10).want("a0", 2)
	w.asks = 0
	w.pass(30).want("", 1)
	w.pass(100).want("", 0)
	w.asks = 1
	w.pass(2).want("a0", 2)
}

// The last task's end makes the controller ask Nomad about the group. A request can arrive before the answer.
func TestRequestDuringACallToNomadWakesThePool(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nomad.Scaling{Max: 8, Target: 10, Idle: time.Second, Standby: 1}, 1)
		tick := func() {
			time.Sleep(time.Second)
			w.pass(1)
		}
		for w.count > 0 {
			tick()
		}
		w.slow = make(chan bool)
		w.c.reconcile(t.Context(), w.now, nil)
		w.asks = 1
		w.c.reconcile(t.Context(), w.now, nil)
		close(w.slow)
		w.c.inFlight.Wait()
		tick()
		w.want("a0", 2)
	})
}

// A count that somebody sets is put right, an unknown demand changes nothing, and Nomad's
// refusals are said.
func TestCountIsKept(t *testing.T) {
	w := newWorld(t, nomad.Scaling{Min: 1, Max: 8, Target: 10, Idle: 10 * time.Second, Standby: 1}, 2)
	w.asks = 30
	w.pass(60).want("a0 a1 a2 a3 a4", 6)
	w.mu.Lock()
	w.run(7)
	w.mu.Unlock()
	w.pass(3).want("a0 a1 a2 a3 a4", 6)
	if why := w.scaled[len(w.scaled)-1]; !strings.Contains(why, "preserve-counts") {
		t.Errorf("Nomad was told %q", why)
	}
	w.known, w.asks = false, 0
	w.pass(100).want("a0 a1 a2 a3 a4", 6)
	w.known, w.refuses = true, nomad.ErrMayNotScale
	w.pass(100).want("a0", 6)
	if _, why, ok := w.c.Sized(1); !ok || !strings.Contains(why, "scale-job") {
		t.Errorf("got %q, %v, want Nomad's refusal", why, ok)
	}
}

// A pool whose customer can't pay for more tasks has no more, and Nomad has why.
func TestGrowthLacksMoney(t *testing.T) {
	w := newWorld(t, nomad.Scaling{Max: 8, Target: 10, Idle: 10 * time.Second, Standby: 1}, 2)
	a, _ := w.l.AccountByName("customer/acme", ledger.USD)
	w.do(&ledger.RequestWithdrawal{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: a.Balance, To: "iban"})
	w.asks = 40
	w.pass(30).want("a0 a1", 2)
	if len(w.scaled) != 1 || !strings.Contains(w.scaled[0], `not scaled to 7: customer "acme" has 0.00 USD`) {
		t.Errorf("Nomad was told %q", w.scaled)
	}
	w.do(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e15, Ref: "q"})
	w.pass(5).want("a0 a1 a2 a3 a4 a5", 7)
}

func TestR8_APoolGrowsOnlyWithinItsQuota(t *testing.T) {
	w := newWorld(t, nomad.Scaling{Max: 8, Target: 10, Idle: 10 * time.Second, Standby: 1}, 2)
	w.asks = 40
	for _, c := range []struct{ quota, want int }{{3, 3}, {1, 3}, {100, 7}} {
		w.c.d.MostOf = func(_ context.Context, _ nomad.JobID, want int) (int, error) { return min(want, c.quota), nil }
		w.pass(5)
		if got := testkit.Must(w.Group(t.Context(), "", "", "")).Count; got != c.want {
			t.Errorf("with a quota of %d, it has %d tasks, want %d", c.quota, got, c.want)
		}
	}
}

// A job whose policy is taken away has the size again that it says.
func TestPolicyIsGone(t *testing.T) {
	w := newWorld(t, nomad.Scaling{Max: 8, Target: 10, Idle: 10 * time.Second, Standby: 1}, 2)
	w.asks = 35
	w.pass(10).want("a0 a1 a2 a3 a4", 6)
	w.policy = nil
	w.pass(10)
	if p, _ := w.l.Pool(1); p.Slots != 2 {
		t.Errorf("it has %d slots, want the job's 2", p.Slots)
	}
	w.want("a0 a1", 6)
	if _, _, ok := w.c.Sized(1); ok {
		t.Error("it is said to follow its users")
	}
}

// paidAndHeld returns how many of the pool's tasks have a slot, and how many it has.
func (w *world) paidAndHeld() [2]int {
	w.mu.Lock()
	defer w.mu.Unlock()
	holders := 0
	for id := range w.l.LeaseCount() {
		if le, _ := w.l.Lease(id + 1); le.Slot != 0 {
			holders++
		}
	}
	return [2]int{holders, w.count}
}

// The hosts' offers have no price for standbys, as by default.
func TestS8_StandbysWithGPUsNeedSlots(t *testing.T) {
	for name, tc := range map[string]struct {
		policy nomad.Scaling
		gpus   uint32
		asks   float64
		paused bool // Nomad refuses to change the count of 20
		want   [2]int
	}{
		"--min 20":               {policy: nomad.Scaling{Min: 20, Max: 20, Standby: 1}, gpus: 1, want: [2]int{10, 20}},
		"--min 20 without GPUs":  {policy: nomad.Scaling{Min: 20, Max: 20, Standby: 1}, want: [2]int{1, 20}},
		"standby = 19":           {policy: nomad.Scaling{Min: 1, Max: 20, Standby: 19}, gpus: 1, want: [2]int{1, 3}},
		"a paused deployment":    {policy: nomad.Scaling{Max: 20, Standby: 1}, gpus: 1, paused: true, want: [2]int{10, 20}},
		"a holder and a standby": {policy: nomad.Scaling{Min: 2, Max: 20, Standby: 1}, gpus: 1, want: [2]int{1, 2}},
		"under load":             {policy: nomad.Scaling{Max: 20, Standby: 1}, gpus: 1, asks: 35, want: [2]int{5, 6}},
		"asleep":                 {policy: nomad.Scaling{Max: 20, Standby: 1}, gpus: 1, want: [2]int{0, 0}},
	} {
		tc.policy.Target, tc.policy.Idle = 10, 10*time.Second
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, tc.policy, 0)
			w.gpus, w.asks = tc.gpus, tc.asks
			w.run(20)
			if tc.paused {
				w.refuses = nomad.ErrBusy
			}
			for second := range 400 {
				time.Sleep(time.Second)
				if got := w.pass(1).paidAndHeld(); second > 300 && got != tc.want {
					t.Fatalf("%s: after %d s, it pays for %d of %d tasks, want %v", name, second, got[0], got[1], tc.want)
				}
			}
		})
	}
}

func TestS8_APausedDeploymentKeepsNoFreeCard(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, nomad.Scaling{Max: 1, Standby: 1, Target: 10, Idle: 10 * time.Second}, 0)
		w.gpus, w.refuses = 1, nomad.ErrBusy
		w.run(1)
		paidFor := func(seconds int) (paid int) {
			for range seconds {
				time.Sleep(time.Second)
				paid += w.pass(1).paidAndHeld()[0]
			}
			return paid
		}
		paidFor(30)
		if paid := paidFor(60); paid > 0 {
			t.Errorf("within ten idle times, it pays for %d s", paid)
		}
		paidFor(60)
		if paid := paidFor(600); paid < 540 {
			t.Errorf("afterwards, it pays for %d of 600 s", paid)
		}
		w.mu.Lock()
		w.refuses = nil
		w.mu.Unlock()
		paidFor(70)
		if got := w.paidAndHeld(); got != [2]int{} {
			t.Errorf("after the deployment, it pays for %d of %d tasks", got[0], got[1])
		}
	})
}
