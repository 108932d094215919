package hostfront

import (
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// After a restore, a client has seen a higher index than Nomad has for its node.
func TestClientThatIsAheadGetsItsAllocations(t *testing.T) {
	c := startCluster(t)
	h := c.addHost(t, "ahead")
	h.connect(t, c.front)
	const seen = 1_000_000
	reply, err := h.query("Node.GetClientAllocs", object{"NodeID": h.node, "SecretID": h.secret, "AuthToken": h.secret,
		"MinQueryIndex": seen, "MaxQueryTime": 1})
	testkit.NoError(t, err)
	if allocs := child(reply["Allocs"]); index(reply["Index"]) <= seen || len(allocs) != 1 || allocs[h.alloc] == nil {
		t.Errorf("got the index %v and the allocations %v", reply["Index"], allocs)
	}
}
