package nomad

import (
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestPauseLeavesOperatorsDrainsAlone(t *testing.T) {
	for _, tt := range []struct {
		node           *api.NodeListStub
		marks, reopens bool
	}{
		{stub("open", "eligible", nil), true, false},
		{stub("vacated", "ineligible", map[string]string{vacateKey: "now"}), false, true},
		{stub("drained", "ineligible", map[string]string{"message": "joule host drain"}), false, false},
		{stub("closed-after-a-pause", "ineligible", map[string]string{vacateKey: "earlier"}), false, false},
	} {
		c, calls := nodesOf(t, http.StatusOK, "{}", tt.node)
		err, endErr := c.Vacate(t.Context(), "h1", "now"), c.EndVacate(t.Context(), "h1", "now")
		all := strings.Join(*calls, "\n")
		if err != nil || endErr != nil || strings.Count(all, "/drain ") != 1 || strings.Contains(all, vacateKey) != tt.marks || strings.Contains(all, `"Eligibility":"eligible"`) != tt.reopens {
			t.Errorf("%s: got %v, %v with the calls %s", tt.node.ID, err, endErr, all)
		}
	}
}

// Its node is all that remembers the pause of a machine that is off. But the replacement of an
// allocation would wait for a client that went down before it reported the end.
func TestPausedNodeIsPurgedOnlyWithAllocations(t *testing.T) {
	for status, want := range map[string]bool{"complete": false, "failed": false, "running": true, "pending": true} {
		n := stub("n1", "eligible", nil)
		n.Drivers = map[string]*api.DriverInfo{driver: {Attributes: map[string]string{"driver.joule.paused": "true"}}}
		c, calls := nodesOf(t, http.StatusOK, "{}", n)
		c.api = withAllocations(t, c.api, `[{"ClientStatus": "`+status+`"}]`)
		purged, err := c.Evict(t.Context(), "h1")
		if err != nil || (purged == 1) != want || (len(*calls) > 0) != want {
			t.Errorf("%s: got %d, %v with the calls %q", status, purged, err, *calls)
		}
	}
}

// withAllocations returns a client of a Nomad whose node n1 has these allocations.
func withAllocations(t *testing.T, other *api.Client, allocations string) *api.Client {
	mux := http.NewServeMux()
	mux.Handle("/", httputil.NewSingleHostReverseProxy(testkit.Must(url.Parse(other.Address()))))
	mux.HandleFunc("/v1/node/n1/allocations", func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, allocations) })
	srv := httptest.NewServer(mux)
	t.Cleanup(srv.Close)
	return testkit.Must(api.NewClient(&api.Config{Address: srv.URL}))
}
