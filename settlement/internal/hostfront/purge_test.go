package hostfront

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/internal/nomadtest"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Nomad's heartbeat timers never run out, so the front removes the nodes that they used to.
func TestFrontPurgesNodes(t *testing.T) {
	c := startCluster(t)
	awaitPurge := func(t *testing.T, h *client) {
		t.Helper()
		testkit.Eventually(t, nomadtest.Wait, "purge", func() error {
			_, _, err := c.api.Nodes().Info(h.node, nil)
			if err == nil || !strings.Contains(err.Error(), "node not found") {
				return errors.Join(fmt.Errorf("node %s is still there", h.node), err)
			}
			return nil
		})
	}

	t.Run("a client that has lost its directory", func(t *testing.T) {
		old := c.addHost(t, "wiped")
		old.close()
		renewed := newClient(old.name)
		renewed.connect(t, c.front)
		testkit.Eventually(t, nomadtest.Wait, "new node", func() error {
			_, err := renewed.call("Node.Register", renewed.registration())
			return err
		})
		awaitPurge(t, old)
	})

	t.Run("a host that keeps its old prices", func(t *testing.T) {
		quiet, cheat := c.addHost(t, "quiet"), c.addHost(t, "cheat")
		c.ledger.apply(t, &ledger.SetOffer{Host: cheat.name, Prices: ledger.Prices{Base: 900_000_000}})
		for _, h := range []*client{quiet, cheat} {
			c.front.hostNamed(h.name).sweepsSinceHeartbeat.Store(heartbeatSweeps)
		}
		awaitPurge(t, cheat)
		_, err := quiet.heartbeat()
		testkit.NoError(t, err)
	})
}
