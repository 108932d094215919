package reliability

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

	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

// newStarts returns a Starts that mirrors a mock of Nomad. It closes the mock when the test ends.
func newStarts(t *testing.T, server *httptest.Server) *Starts {
	t.Cleanup(server.Close)
	client, err := nomad.NewClient(server.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	starts := &Starts{State: nomadstate.New(client, log), Nomad: client.API(), Log: log}
	var running sync.WaitGroup
	running.Go(func() { starts.State.Run(t.Context()) })
	t.Cleanup(running.Wait)
	return starts
}

// startsAfter judges one task's tries. Try n is on the host "hn", and an empty message means that it started.
// kinds has the hosts' CUDA versions in turn, each with an optional architecture: "12.8/arm64".
func startsAfter(t *testing.T, messages []string, kinds ...string) *Starts {
	var allocs []*api.AllocationListStub
	var nodes []*api.NodeListStub
	for try, message := range messages {
		host, at := fmt.Sprint("h", try), time.Now().Add(time.Duration(try-len(messages))*time.Minute)
		state := &api.TaskState{Events: []*api.TaskEvent{{Type: api.TaskDriverFailure, DisplayMessage: message}}}
		status := api.AllocClientStatusFailed
		if message == "" {
			state, status = &api.TaskState{StartedAt: at}, api.AllocClientStatusRunning
		}
		allocs = append(allocs, &api.AllocationListStub{ID: fmt.Sprint(try), Namespace: "acme", JobID: "j", TaskGroup: "g", NodeID: host,
			CreateIndex: uint64(1 + try), ModifyTime: at.UnixNano(), ClientStatus: status, TaskStates: map[string]*api.TaskState{"t": state}})
		nodes = append(nodes, &api.NodeListStub{ID: host, Drivers: map[string]*api.DriverInfo{"joule": {Attributes: map[string]string{nomad.HostAttribute: host}}}})
	}
	for i, kind := range kinds {
		version, arch, _ := strings.Cut(kind, "/")
		nodes[i].Drivers["joule"].Attributes["driver.joule.arch"] = arch
		nodes[i].Drivers["joule"].Attributes["driver.joule.gpu.cuda_version"] = version
	}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("X-Nomad-Index", "10")
		w.Header().Set("X-Nomad-LastContact", "0")
		var answer any = []any{}
		switch {
		case r.URL.Path == "/v1/nodes":
			answer = nodes
		case strings.HasSuffix(r.URL.Path, "/allocations"):
			answer = allocs
		case strings.HasPrefix(r.URL.Path, "/v1/allocation/"):
			answer = &api.Allocation{TaskGroup: "g", Job: &api.Job{TaskGroups: []*api.TaskGroup{{Name: new("g")}}}}
		}
		_ = json.NewEncoder(w).Encode(answer)
	}))
	starts := newStarts(t, server)
	if err := starts.look(t.Context()); err != nil {
		t.Fatal(err)
	}
	return starts
}

func TestWhichFailedStartsCount(t *testing.T) {
	const outage, tooExpensive = "pull registry.example/app:1: 503 Service Unavailable", "too expensive (code: above_price_cap)"
	for name, tc := range map[string]struct {
		tries            []string
		atFault, shunned []string
	}{
		"one broken host":             {[]string{"runc: no", ""}, []string{"h0"}, []string{"h0"}},
		"it starts nowhere":           {[]string{"runc: no", "runc: no"}, nil, nil},
		"a registry's outage":         {[]string{outage, "pull: timeout", ""}, nil, []string{"h0", "h1"}},
		"the customer had no money":   {[]string{"no (code: cannot_pay)", ""}, nil, nil},
		"beside a too expensive host": {[]string{tooExpensive, "runc: no", ""}, []string{"h1"}, []string{"h1"}},
		"a host quotes the ledger":    {[]string{`"a" owes 5 USD (code: start_failed)`, ""}, []string{"h0"}, []string{"h0"}},
	} {
		t.Run(name, func(t *testing.T) {
			starts := startsAfter(t, tc.tries)
			var atFault, shunned []string
			for _, start := range starts.Proved() {
				atFault = append(atFault, start.Host)
			}
			for try := range tc.tries {
				if host := fmt.Sprint("h", try); starts.FailedFor("acme", host) {
					shunned = append(shunned, host)
				}
			}
			if !slices.Equal(atFault, tc.atFault) || !slices.Equal(shunned, tc.shunned) {
				t.Errorf("%q are at fault and %q rank last, want %q and %q", atFault, shunned, tc.atFault, tc.shunned)
			}
		})
	}
}

func TestOnlyAnOlderDriverExcusesARefusedImage(t *testing.T) {
	for versions, faults := range map[[2]string]int{{"12.8", "13.0"}: 0, {"13.0", "13.0"}: 1, {"12.4", "12.8"}: 1, {"", "13.0"}: 1, {"12.8", ""}: 1} {
		starts := startsAfter(t, []string{"too old (code: unsuited)", ""}, versions[:]...)
		if got := len(starts.Proved()); got != faults {
			t.Errorf("hosts with CUDA %q: got %d faults, want %d", versions, got, faults)
		}
	}
}

func TestAnotherArchitectureExcusesARefusedImage(t *testing.T) {
	for kinds, faults := range map[[2]string]int{{"/arm64", "/amd64"}: 0, {"/amd64", "/amd64"}: 1, {"", "/amd64"}: 1, {"/arm64", ""}: 1} {
		starts := startsAfter(t, []string{"it is for linux/amd64 (code: unsuited)", ""}, kinds[:]...)
		if got := len(starts.Proved()); got != faults {
			t.Errorf("hosts %q: got %d faults, want %d", kinds, got, faults)
		}
	}
}
