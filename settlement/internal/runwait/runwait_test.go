package runwait

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	lostAfter = 10 * time.Second
	never     = time.Duration(-1)
)

// world has the hosts "h" and "other". Its Nomad is a fake; package hostfront tests a Waiter with real ones.
type world struct {
	Nodes
	t      *testing.T
	waiter *Waiter
	ledger *ledger.Ledger

	node, other *nomad.Node
	types       map[string]string // of the jobs
	allocs      []*nomadstate.Allocation
	heard       time.Time
	roomFrom    time.Time // when the other host gets room

	calls    []string       // that change something in Nomad
	statuses map[string]int // of the calls that fail, by their paths' ends
	purged   bool
}

func newWorld(t *testing.T) *world {
	w := &world{t: t, ledger: ledger.New(), types: map[string]string{}, statuses: map[string]int{}, other: &nomad.Node{ID: "n2", Host: "other", Open: true},
		node: &nomad.Node{ID: "n1", Host: "h", Open: true, Jobs: map[nomad.JobID]int{}, Allocs: map[string]nomad.Amount{}}}
	w.do(&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD})
	w.do(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e15, Ref: "p"})
	w.do(&ledger.SetRate{NUSDPerJoule: 1e9})
	w.do(&ledger.CreateSupplier{Name: "lab"})
	w.do(&ledger.EnrollHost{Name: "h", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte{1}})
	w.do(&ledger.SetOffer{Host: "h", Prices: ledger.Prices{Base: 1000}})
	w.elect()
	return w
}

// elect replaces the waiter by that of a new leader.
func (w *world) elect() {
	client := testkit.Must(api.NewClient(&api.Config{Address: "http://nomad.invalid", HttpClient: &http.Client{Transport: w}}))
	w.waiter = &Waiter{Nodes: w, Limit: DefaultLimit, API: client, View: w, Ledger: w, Fitting: w.fitting, Log: slog.New(slog.DiscardHandler),
		Silent: func(uint32) time.Duration { return time.Since(w.heard) }}
}

func (w *world) do(cmd ledger.Command) {
	result, _ := w.Submit(w.t.Context(), ledger.Envelope{Key: rand.Text(), Command: cmd})
	testkit.NoError(w.t, result.Err())
}

func (w *world) Submit(_ context.Context, env ledger.Envelope) (ledger.Result, error) {
	return w.ledger.Apply(ledger.Time(time.Now().UnixMilli()), &env), nil
}

func (w *world) ReadHere(fn func(*ledger.Ledger)) error {
	fn(w.ledger)
	return nil
}

func (w *world) Hosts() []*nomad.Node { return []*nomad.Node{w.node, w.other} }

func (w *world) Job(id nomad.JobID) *nomadstate.Job {
	return &nomadstate.Job{JobID: id, Type: w.types[id.ID]}
}

func (w *world) AllocationsOfJob(id nomad.JobID) []*nomadstate.Allocation {
	return slices.DeleteFunc(slices.Clone(w.allocs), func(a *nomadstate.Allocation) bool { return a.Job() != id })
}

func (w *world) fitting(*nomad.Need, string) ([]*nomad.Node, error) {
	if time.Now().Before(w.roomFrom) {
		return []*nomad.Node{w.node}, nil
	}
	return w.Hosts(), nil
}

// Evict skips a node that is set aside, as nomad.Client does.
func (w *world) Evict(context.Context, string) (int, error) {
	w.purged = !w.node.Aside
	return 1, nil
}

func (w *world) RoundTrip(r *http.Request) (*http.Response, error) {
	answer := httptest.NewRecorder()
	verb := r.URL.Path[strings.LastIndex(r.URL.Path, "/")+1:]
	if status := w.statuses[verb]; status != 0 {
		answer.WriteHeader(status)
		return answer.Result(), nil
	}
	switch verb {
	case "drain":
		w.node.Open, w.node.Aside = false, true
	case "purge":
		w.purged = true
	}
	answer.Header().Set("X-Nomad-Index", "1")
	answer.Header().Set("X-Nomad-LastContact", "0")
	var body any = struct{}{}
	if r.Method == http.MethodGet {
		job := api.NewBatchJob(verb, verb, "global", 50).AddTaskGroup(api.NewTaskGroup("g", 1).AddTask(api.NewTask("t", "joule")))
		job.Canonicalize()
		body = job
	} else {
		w.calls = append(w.calls, r.URL.Path)
	}
	testkit.NoError(w.t, json.NewEncoder(answer).Encode(body))
	return answer.Result(), nil
}

// start starts a job on h. Its allocation has the same name.
func (w *world) start(name, kind string) *nomadstate.Allocation {
	a := &nomadstate.Allocation{ID: name, Namespace: "acme", JobID: name, TaskGroup: "g", NodeID: w.node.ID, CreateTime: time.Now(), Started: true,
		DesiredStatus: api.AllocDesiredStatusRun, ClientStatus: api.AllocClientStatusRunning}
	w.types[name], w.allocs = kind, append(w.allocs, a)
	w.node.Jobs[a.Job()], w.node.Allocs[name] = 1, nomad.Amount{}
	w.do(&ledger.OpenLease{Host: "h", Namespace: "acme", Job: name, Group: "g", Task: "t", Alloc: name, Invocation: "1", Resources: ledger.Resources{MilliCores: 1000}})
	return a
}

// outage begins an outage of h. It returns after how long the node was purged, or never if h is back by then.
func (w *world) outage(lasts time.Duration) time.Duration {
	w.heard = time.Now()
	time.Sleep(lostAfter)
	return w.askUntil(lasts)
}

// askUntil does what package evict does during an outage.
func (w *world) askUntil(silent time.Duration) time.Duration {
	for ; time.Since(w.heard) < silent; time.Sleep(time.Second) {
		_, err := w.waiter.Evict(w.t.Context(), "h")
		if w.purged {
			return time.Since(w.heard)
		}
		if err == nil {
			w.t.Fatal("Evict has neither purged the node, nor said why")
		}
	}
	return never
}

func TestR7_HowLongRunsWait(t *testing.T) {
	for name, tc := range map[string]struct {
		age, noRoomFor, lasts time.Duration
		want                  time.Duration
	}{
		"hours of work, 15 s":      {age: 5 * time.Hour, lasts: 15 * time.Second, want: never},
		"hours of work, 9 minutes": {age: 5 * time.Hour, lasts: 9 * time.Minute, want: never},
		"hours of work, dead":      {age: 5 * time.Hour, lasts: time.Hour, want: DefaultLimit},
		"a minute of work":         {age: time.Minute, lasts: time.Hour, want: time.Minute},
		"just started":             {age: time.Second, lasts: time.Hour, want: lostAfter},
		"no room elsewhere":        {age: time.Second, noRoomFor: time.Hour, lasts: 9 * time.Minute, want: never},
		"room after three minutes": {age: time.Second, noRoomFor: 3 * time.Minute, lasts: time.Hour, want: 3 * time.Minute},
		"no room, and a dead host": {age: time.Second, noRoomFor: time.Hour, lasts: time.Hour, want: DefaultLimit},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.start("run", api.JobTypeBatch)
			time.Sleep(tc.age)
			w.roomFrom = time.Now().Add(tc.noRoomFor)
			if got := w.outage(tc.lasts); got != tc.want {
				t.Errorf("%s: the node is purged after %v, want %v", name, got, tc.want)
			}
		})
	}
}

func TestR7_ARunDoesNotWaitForRoomThatTheQueueGivesAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.waiter.IsPassed = func(context.Context, *nomadstate.Allocation) (bool, error) { return true, nil }
		w.start("run", api.JobTypeBatch)
		time.Sleep(time.Minute)
		w.roomFrom = time.Now().Add(time.Hour)
		if got := w.outage(time.Hour); got != time.Minute {
			t.Errorf("the node is purged after %v, want as long as the run has worked", got)
		}
	})
}

func TestR7_ServicesDoNotWait(t *testing.T) {
	stopped := []string{"/v1/node/n1/drain", "/v1/allocation/app/stop"}
	for name, tc := range map[string]struct {
		edit  func(*world)
		want  time.Duration
		calls []string
	}{
		"beside a run":             {func(*world) {}, never, stopped},
		"another hasn't started":   {func(w *world) { w.start("new", api.JobTypeBatch).Started = false }, never, append(stopped, "/v1/allocation/new/stop")},
		"the run hasn't started":   {func(w *world) { w.allocs[0].Started = false }, lostAfter, nil},
		"the run was stopped":      {func(w *world) { w.allocs[0].DesiredStatus = api.AllocDesiredStatusStop }, lostAfter, nil},
		"no wait is configured":    {func(w *world) { w.waiter.Limit = 0 }, lostAfter, nil},
		"a host lacks the link":    {func(w *world) { w.other.Direct = true }, lostAfter, nil},
		"an operator closed it":    {func(w *world) { w.node.Open = false }, lostAfter, nil},
		"it is drained of its app": {func(w *world) { w.node.Open, w.allocs = false, w.allocs[:1] }, never, nil},
		"the token may not stop":   {func(w *world) { w.statuses["stop"] = http.StatusForbidden }, lostAfter, []string{stopped[0], "/v1/node/n1/purge"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.start("run", api.JobTypeBatch)
			w.start("app", api.JobTypeService)
			time.Sleep(time.Hour)
			tc.edit(w)
			if got := w.outage(time.Minute); got != tc.want || !slices.Equal(w.calls, tc.calls) {
				t.Errorf("%s: the node is purged after %v with the calls %q, want %v and %q", name, got, w.calls, tc.want, tc.calls)
			}
		})
	}
}

func TestR7_ServicesMoveThoughARunCannotBeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.start("run", api.JobTypeBatch)
		w.start("app", api.JobTypeService)
		w.statuses["run"] = http.StatusInternalServerError
		if got := w.outage(time.Minute); got != never || !slices.Contains(w.calls, "/v1/allocation/app/stop") {
			t.Errorf("the node is purged after %v, with the calls %q", got, w.calls)
		}
	})
}

func TestR7_AFailedCallIsRepeated(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.start("run", api.JobTypeBatch)
		w.start("app", api.JobTypeService)
		time.Sleep(time.Hour)
		w.statuses = map[string]int{"stop": http.StatusInternalServerError}
		w.outage(time.Minute)
		w.statuses = map[string]int{"purge": http.StatusInternalServerError}
		w.askUntil(DefaultLimit + time.Minute)
		w.statuses = nil
		if got := w.askUntil(time.Hour); got != DefaultLimit+time.Minute || !slices.Contains(w.calls, "/v1/allocation/app/stop") {
			t.Errorf("the node is purged after %v, with the calls %q", got, w.calls)
		}
	})
}

func TestR7_ANewLeaderContinuesTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.start("run", api.JobTypeBatch)
		time.Sleep(time.Hour)
		w.outage(4 * time.Minute)
		w.elect()
		if got := w.askUntil(time.Hour); got != DefaultLimit {
			t.Errorf("the node is purged after %v, want %v", got, DefaultLimit)
		}
	})
}

func TestR7_OutagesAddUp(t *testing.T) {
	for name, tc := range map[string]struct {
		silent, connected time.Duration
		outlasts          int // so many outages, of 1000
	}{
		"back for a moment":   {9 * time.Minute, 5 * time.Second, 1},
		"half of the time":    {time.Minute, time.Minute, 11},
		"15 s every 30 min":   {15 * time.Second, 30 * time.Minute, 1000},
		"5 minutes each hour": {5 * time.Minute, 55 * time.Minute, 1000},
	} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.start("run", api.JobTypeBatch)
			time.Sleep(time.Hour)
			outlasted := 0
			for outlasted < 1000 && w.outage(tc.silent) == never {
				outlasted++
				time.Sleep(tc.connected)
			}
			if outlasted != tc.outlasts {
				t.Errorf("%s: the run outlasts %d outages, want %d", name, outlasted, tc.outlasts)
			}
		})
	}
}

// Package reliability purges a connected host whose Nomad client doesn't answer. That client needs a moment after an outage.
func TestR7_ADeadNomadClientHoldsNoRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.start("run", api.JobTypeBatch)
		time.Sleep(time.Hour)
		w.outage(6 * time.Minute)
		for _, want := range []error{ErrWaiting, nil} {
			w.heard = time.Now()
			if _, err := w.waiter.Evict(t.Context(), "h"); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			time.Sleep(reconnectWithin)
		}
	})
}

func TestR7_AWaitIsNotPaidIfItsRunIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.start("run", api.JobTypeBatch)
		w.start("app", api.JobTypeService)
		time.Sleep(time.Hour)
		wantDeadline := func(id ledger.LeaseID, want int64) {
			t.Helper()
			if lease, _ := w.ledger.Lease(id); int64(lease.Deadline) != want {
				t.Errorf("%s has the deadline %d, want %d", lease.Alloc, lease.Deadline, want)
			}
		}
		lastHeard := time.Now().UnixMilli()
		w.outage(time.Minute)
		wantDeadline(1, lastHeard+lostAfter.Milliseconds()+1)
		w.elect()
		w.askUntil(time.Hour)
		wantDeadline(1, lastHeard)
		wantDeadline(2, 0) // rule U11 gives it one
	})
}

// If many hosts fall silent together, the first eviction comes minutes later.
func TestR7_AnOutageThatIsNoticedLateIsNotPaid(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.start("run", api.JobTypeBatch)
		time.Sleep(15 * time.Second)
		w.heard = time.Now()
		time.Sleep(3 * time.Minute)
		testkit.Must(w.waiter.Evict(t.Context(), "h"))
		if lease, _ := w.ledger.Lease(1); int64(lease.Deadline) != w.heard.UnixMilli() {
			t.Errorf("%d ms of the outage can be billed", int64(lease.Deadline)-w.heard.UnixMilli())
		}
	})
}

func TestR7_AWaitOnADrainedNodeIsNotPaidEither(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		w.start("run", api.JobTypeBatch)
		time.Sleep(time.Hour)
		w.node.Open = false
		w.outage(time.Minute)
		w.do(&ledger.SetLeaseDeadline{Lease: 1}) // as enforce.Orphans may, with an old view
		w.askUntil(2 * time.Minute)
		if lease, _ := w.ledger.Lease(1); lease.Deadline == 0 {
			t.Error("the lease has no deadline")
		}
	})
}
