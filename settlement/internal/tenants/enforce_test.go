package tenants

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/ledger"
)

// placed is an allocation of 8 GiB as a test describes it.
type placed struct {
	id, job, group string
	paidMiB        int64
	started        bool
}

func marketOf(all []placed) market {
	m := market{paid: map[string]admission.Room{}, customers: map[string]ledger.Customer{"acme": {Name: "acme"}}, suppliers: map[string]string{}}
	for i, p := range all {
		node := fmt.Sprint("n", i)
		m.suppliers[node] = "owner of " + node
		a := allocation{ID: p.id, Namespace: "acme", JobID: p.job, TaskGroup: p.group, NodeID: node,
			DesiredStatus: api.AllocDesiredStatusRun, ClientStatus: api.AllocClientStatusPending, Started: p.started}
		a.AllocatedResources.Tasks = map[string]api.AllocatedTaskResources{"t": {Memory: api.AllocatedMemoryResources{MemoryMB: 8192}}}
		m.allocs = append(m.allocs, a)
		if p.paidMiB > 0 {
			m.paid[p.id] = admission.Room{Tasks: 1, MemoryMiB: p.paidMiB}
		}
	}
	return m
}

// stops records what an enforcer asks Nomad to stop.
type stops struct {
	mu   sync.Mutex
	list []string
}

func (s *stops) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	path := strings.TrimPrefix(r.URL.Path, "/v1/")
	switch {
	case r.Method == http.MethodDelete, strings.HasSuffix(path, "/stop"):
		s.list = append(s.list, strings.TrimSuffix(path, "/stop"))
	case path == "jobs":
		var request api.JobRegisterRequest
		_ = json.NewDecoder(r.Body).Decode(&request)
		for _, g := range request.Job.TaskGroups {
			if *g.Count == 0 && g.Scaling == nil {
				s.list = append(s.list, "group/"+*g.Name)
			}
		}
	}
	_, _ = fmt.Fprint(w, `{"JobModifyIndex": 1, "TaskGroups": [{"Name": "g", "Count": 3}, {"Name": "idle", "Count": 2, "Scaling": {"Min": 2}}]}`)
}

// enforceFor runs the enforcer every 20 s of a day. It returns each kind of stop, with the minute of the first.
func enforceFor(t *testing.T, keepsData bool, at func(time.Duration) []placed) (first []string) {
	const step = 20 * time.Second
	var stopped stops
	server := httptest.NewServer(&stopped)
	defer server.Close()
	client, err := api.NewClient(&api.Config{Address: server.URL})
	if err != nil {
		t.Fatal(err)
	}
	e := &enforcer{Tenants: New(Default(), "s1", client, nil, slog.New(slog.DiscardHandler))}
	var seen []string
	for now := time.Duration(0); now < 24*time.Hour; now += step {
		m := marketOf(slices.DeleteFunc(at(now), func(p placed) bool {
			return slices.Contains(seen, "job/"+p.job) || slices.Contains(seen, "group/"+p.group) || slices.Contains(seen, "allocation/"+p.id)
		}))
		e.watch.idle, e.watch.at, e.judged = e.watch.clocks.advance(step, m), time.Now(), time.Time{}
		for _, job := range e.watch.idle {
			for i := range m.allocs {
				if keepsData {
					job.spareCopies([]*allocation{&m.allocs[i]})
				}
			}
		}
		if err := e.stopIdle(t.Context()); err != nil {
			t.Fatal(err)
		}
		stopped.mu.Lock()
		slices.Sort(stopped.list)
		for _, what := range stopped.list {
			kind := strings.TrimRight(what, "0123456789")
			if !slices.ContainsFunc(seen, func(s string) bool { return strings.HasPrefix(s, kind) }) {
				first = append(first, fmt.Sprint(kind, " ", int(now.Minutes())))
			}
			seen = append(seen, what)
		}
		stopped.list = nil
		stopped.mu.Unlock()
	}
	return first
}

// waiting returns two allocations that never start, and are replaced at an interval.
func waiting(job, group string, now, replacedEvery time.Duration) []placed {
	n := now / replacedEvery
	return []placed{{id: fmt.Sprintf("a%d", n), job: job, group: group}, {id: fmt.Sprintf("b%d", n), job: job, group: group}}
}

func TestWhatEnforcementStops(t *testing.T) {
	const afterTheLimit = 10*time.Minute + 20*time.Second
	paying := placed{id: "pays", job: "j", group: "g", paidMiB: 8192, started: true}
	for name, tc := range map[string]struct {
		keepsData bool
		at        func(time.Duration) []placed
		want      []string
	}{
		"two of three copies don't start": {true, func(now time.Duration) []placed {
			return append(waiting("j", "g", now, afterTheLimit), paying)
		}, []string{"allocation/a 10", "allocation/b 10"}},
		"a database's customer has run out of money": {true, func(time.Duration) []placed {
			return []placed{{id: "a", job: "j", group: "g", started: true}, {id: "b", job: "j", group: "g", started: true}}
		}, nil},
		"the smaller of two tasks has finished": {false, func(time.Duration) []placed {
			return []placed{{id: "a", job: "j", group: "g", paidMiB: 5000, started: true}}
		}, nil},
		"submitted again every 40 s": {false, func(now time.Duration) []placed {
			return waiting("j", "g", now, 40*time.Second)
		}, []string{"job/j 21"}},
		"it only says that it is a database": {true, func(now time.Duration) []placed {
			return waiting("j", "g", now, 40*time.Second)
		}, []string{"job/j 21"}},
		"repaired at the last moment": {false, func(now time.Duration) []placed {
			if now > 20*time.Minute+30*time.Second {
				return []placed{paying}
			}
			return waiting("j", "g", now, 5*time.Minute)
		}, nil},
		"one group pays, and another only waits": {false, func(now time.Duration) []placed {
			return append(waiting("j", "idle", now, 40*time.Second), paying)
		}, []string{"group/idle 126"}},
		"one run pays, and another only waits": {false, func(now time.Duration) []placed {
			return append(waiting("j/dispatch-b", "g", now, 40*time.Second), placed{id: "pays", job: "j/dispatch-a", group: "g", paidMiB: 8192})
		}, []string{"job/j/dispatch-b 126"}},
	} {
		if got := enforceFor(t, tc.keepsData, tc.at); !slices.Equal(got, tc.want) {
			t.Errorf("%s: the first stops and their minutes are %q, want %q", name, got, tc.want)
		}
	}
}

func TestNewNamesDontResetACustomersClock(t *testing.T) {
	const limit, never = 10 * time.Minute, 0
	for name, tc := range map[string]struct {
		at     func(now time.Duration) []placed
		barred time.Duration
	}{
		"a new job every five minutes": {func(now time.Duration) []placed {
			return waiting(fmt.Sprint("j", now/(5*time.Minute)), "g", now, time.Hour)
		}, 2 * time.Hour},
		"a job that waits beside larger ones that pay": {func(now time.Duration) []placed {
			return append(waiting("j", "g", now, time.Hour), placed{id: "x", job: "big", paidMiB: 8192}, placed{id: "y", job: "big", paidMiB: 8192})
		}, never},
		"a bad hour now and then": {func(now time.Duration) []placed {
			if now%(3*time.Hour) > time.Hour {
				return nil
			}
			return waiting("j", "g", now, time.Hour)
		}, never},
	} {
		var c clocks
		var barred time.Duration
		for now := time.Duration(0); now < 24*time.Hour && barred == never; now += time.Minute {
			m := marketOf(tc.at(now))
			if c.advanceCustomers(time.Minute, limit, c.advance(time.Minute, m), m)["acme"] > 0 {
				barred = now
			}
		}
		if barred != tc.barred {
			t.Errorf("%s: barred after %v, want %v", name, barred, tc.barred)
		}
	}
}
