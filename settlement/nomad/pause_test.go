package nomad

import (
	"net/http"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"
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
		if err != nil || endErr != nil || len(*calls) != 1 || strings.Contains(all, vacateKey) != tt.marks || strings.Contains(all, `"MarkEligible":true`) != tt.reopens {
			t.Errorf("%s: got %v, %v with the calls %s", tt.node.ID, err, endErr, all)
		}
	}
}

// Its node is all that remembers the pause of a machine that is off.
func TestPausedNodeIsNotPurged(t *testing.T) {
	n := stub("n1", "eligible", nil)
	n.Drivers = map[string]*api.DriverInfo{driver: {Attributes: map[string]string{"driver.joule.paused": "true"}}}
	c, calls := nodesOf(t, http.StatusOK, "{}", n)
	if _, err := c.Evict(t.Context(), "h1"); err != nil || len(*calls) > 0 {
		t.Errorf("got %v with the calls %q", err, *calls)
	}
}
