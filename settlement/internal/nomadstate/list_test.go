package nomadstate

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/nomad"
)

// A real Nomad's leader can't be made to lag behind its follower, so this one is a mock.
func TestAListThatLagsLosesNoChange(t *testing.T) {
	const allocation = `{"ID":"a1","Namespace":"acme","JobID":"web","NodeID":"n1","DesiredStatus":"run","ClientStatus":"running"}`
	var leaderHasIt atomic.Bool
	leader := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		index, rows := "10", "[]"
		if leaderHasIt.Load() {
			index, rows = "11", "["+allocation+"]"
		}
		w.Header().Set("X-Nomad-Index", index)
		w.Header().Set("X-Nomad-LastContact", "0")
		_, _ = fmt.Fprint(w, rows)
	}))
	defer leader.Close()
	var m *Mirror
	start := func() {
		m = New(testkit.Must(nomad.NewClient(leader.URL, "")), nil)
		m.streamBegan(func() {})
	}
	list := func(hasIt bool) {
		leaderHasIt.Store(hasIt)
		testkit.NoError(t, m.list(t.Context(), []kind{allocations}))
	}
	stream := func() {
		var b batch
		testkit.NoError(t, json.Unmarshal([]byte(`{"Index":11,"Events":[{"Payload":{"Allocation":`+allocation+`}}]}`), &b))
		m.apply(&b)
	}
	want := func(when string, runs bool, complete uint64) {
		t.Helper()
		if got := m.tables[allocations].complete; m.Runs("a1") != runs || got != complete {
			t.Errorf("%s: runs is %v, complete up to %d; want %v and %d", when, m.Runs("a1"), got, runs, complete)
		}
	}

	start()
	list(false)
	stream()
	list(false)
	want("after an event", true, 11)

	start()
	list(true)
	stream()
	list(false)
	want("after a newer list", true, 11)

	start()
	stream()
	list(false)
	want("after an event that came before the first list", false, 10) // so Sync lists again
	list(true)
	want("once the leader has caught up", true, 11)
}
