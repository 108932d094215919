package nomad

import (
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

// nodesOf is a Nomad that has these nodes of host h1, and answers each other call
// with a status and a text. The calls are noted. (That a real Nomad understands the
// filters is for cli/e2e.)
func nodesOf(t *testing.T, status int, text string, nodes ...*api.NodeListStub) (c *Client, calls *[]string) {
	t.Helper()
	calls = &[]string{}
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/nodes" {
			if f := r.URL.Query().Get("filter"); !strings.Contains(f, `"driver.joule.host"`) && !strings.Contains(f, asideKey) {
				t.Errorf("got the filter %s", f)
			}
			_ = json.NewEncoder(w).Encode(nodes)
			return
		}
		body, _ := io.ReadAll(r.Body)
		*calls = append(*calls, strings.TrimSpace(r.Method+" "+r.URL.RequestURI()+" "+string(body)))
		w.WriteHeader(status)
		_, _ = io.WriteString(w, text)
	}))
	t.Cleanup(srv.Close)
	c, err := NewClient(srv.URL, "")
	if err != nil {
		t.Fatal(err)
	}
	return c, calls
}

func stub(id, eligibility string, meta map[string]string) *api.NodeListStub {
	return &api.NodeListStub{ID: id, Status: "ready", SchedulingEligibility: eligibility, LastDrain: &api.DrainMetadata{Meta: meta}}
}

// The nodes of a host are purged, but for one that was set aside: it would come back
// as one that an operator has closed.
func TestEvict(t *testing.T) {
	aside := stub("n2", "ineligible", map[string]string{asideKey: "h1"})
	c, calls := nodesOf(t, http.StatusOK, "{}", stub("n1", "eligible", nil), aside, stub("n3", "ineligible", nil))
	n, err := c.Evict(t.Context(), "h1")
	if want := []string{"PUT /v1/node/n1/purge", "PUT /v1/node/n3/purge"}; err != nil || n != 2 || !slices.Equal(*calls, want) {
		t.Errorf("got %d, %v with the calls %q, want %q", n, err, *calls, want)
	}
	c, _ = nodesOf(t, http.StatusInternalServerError, "node not found", stub("n1", "eligible", nil))
	if n, err := c.Evict(t.Context(), "h1"); n != 0 || err != nil {
		t.Errorf("a node that is gone already: got %d, %v", n, err)
	}
}

// A node that came back is drained under the host's name, by which it is found again
// and readmitted. One that an operator has closed is left as it is.
func TestSetAside(t *testing.T) {
	aside := stub("n2", "ineligible", map[string]string{asideKey: "h1"})
	c, calls := nodesOf(t, http.StatusOK, "{}", stub("n1", "eligible", nil), aside, stub("n3", "ineligible", nil))
	n, err := c.SetAside(t.Context(), "h1")
	if err != nil || n != 1 || len(*calls) != 1 || !strings.HasPrefix((*calls)[0], "PUT /v1/node/n1/drain ") || !strings.Contains((*calls)[0], `"joule_silent_host":"h1"`) {
		t.Errorf("got %d, %v with the calls %q, want a drain of n1 that names h1", n, err, *calls)
	}
	asides, err := c.SetAsides(t.Context())
	if err != nil || !slices.Equal(asides, []Aside{{Node: "n2", Host: "h1"}}) {
		t.Errorf("got %v, %v set aside, want n2 of h1", asides, err)
	}
	*calls = nil
	if err := c.Readmit(t.Context(), "n2"); err != nil || len(*calls) != 1 || !strings.HasPrefix((*calls)[0], "PUT /v1/node/n2/eligibility ") || !strings.Contains((*calls)[0], `"eligible"`) {
		t.Errorf("got %v with the calls %q, want n2 made eligible", err, *calls)
	}
}

func TestReaches(t *testing.T) {
	for status, want := range map[int]bool{http.StatusOK: true, http.StatusNotFound: false, http.StatusInternalServerError: false} {
		c, _ := nodesOf(t, status, "{}", stub("n1", "eligible", nil))
		if got, err := c.Reaches(t.Context(), "h1"); err != nil || got != want {
			t.Errorf("a client that Nomad asks with status %d: got %v, %v, want %v", status, got, err, want)
		}
	}
	c, _ := nodesOf(t, http.StatusOK, "{}")
	if got, err := c.Reaches(t.Context(), "h1"); err != nil || got {
		t.Errorf("a host without a node: got %v, %v", got, err)
	}
}

// A refusal names the policy that is missing; anything else may work later.
func TestNodeRefusals(t *testing.T) {
	for status, want := range map[int]error{http.StatusForbidden: ErrForbidden, http.StatusInternalServerError: ErrUnreachable} {
		c, _ := nodesOf(t, status, "Permission denied", stub("n1", "eligible", nil))
		_, evict := c.Evict(t.Context(), "h1")
		_, aside := c.SetAside(t.Context(), "h1")
		for _, err := range []error{evict, aside, c.Readmit(t.Context(), "n1")} {
			if !errors.Is(err, want) || !strings.Contains(err.Error(), "n1") {
				t.Errorf("status %d: got %v, want %v about n1", status, err, want)
			}
		}
	}
	if !strings.Contains(ErrForbidden.Error(), `node { policy = "write" }`) {
		t.Errorf("got %v", ErrForbidden)
	}
}

// A drain is asked of each node of the host, and taken back.
func TestDrain(t *testing.T) {
	c, calls := nodesOf(t, http.StatusOK, "{}", stub("n1", "eligible", nil))
	for name, tc := range map[string]struct {
		do    func() (int, error)
		want  string
		calls int
	}{
		"drain":  {func() (int, error) { return c.Drain(t.Context(), "h1", time.Minute) }, `"Deadline":60000000000`, 1},
		"cancel": {func() (int, error) { return c.Undrain(t.Context(), "h1") }, `"DrainSpec":null,"MarkEligible":false`, 2},
	} {
		*calls = nil
		n, err := tc.do()
		if err != nil || n != 1 || len(*calls) != tc.calls || !strings.HasPrefix((*calls)[0], "PUT /v1/node/n1/drain ") || !strings.Contains((*calls)[0], tc.want) {
			t.Errorf("%s: got %d, %v with the calls %q, want %s", name, n, err, *calls, tc.want)
		}
	}
}
