package nomad

import (
	"context"
	"fmt"
	"time"

	"github.com/hashicorp/nomad/api"
)

const (
	// vacateKey marks a drain of Vacate's with its id. Nomad keeps the mark after the drain, so only
	// the id tells it from a node that an operator has closed since.
	vacateKey = "joule_pause"
	// pauseLag is how long a driver's attributes may take to reach Nomad's servers.
	pauseLag = 30 * time.Second
)

// Pause is a time in which a host's owner has the machine.
type Pause struct {
	Until time.Time // in the host's zone; zero: no end is known
}

// vacatedBy returns the id of the drain for which a node is ineligible, or "".
func vacatedBy(n *api.NodeListStub) string {
	if n.SchedulingEligibility != api.NodeSchedulingIneligible || n.LastDrain == nil {
		return ""
	}
	return n.LastDrain.Meta[vacateKey]
}

// pauseOf returns the pause that a node last reported, or nil.
func pauseOf(n *api.NodeListStub) *Pause {
	if d := n.Drivers[driver]; d != nil && d.Attributes["driver.joule.paused"] == "true" {
		until, _ := time.Parse(time.RFC3339, d.Attributes["driver.joule.paused_until"])
		return &Pause{until}
	}
	// The owner may switch the machine off before its driver has reported.
	if vacatedBy(n) != "" && (n.Status != api.NodeStatusReady || time.Since(n.LastDrain.StartedAt) < pauseLag) {
		return &Pause{}
	}
	return nil
}

// Vacate has Nomad move all work off a host at once, and place none there until EndVacate.
func (c *Client) Vacate(ctx context.Context, host, id string) error {
	return c.eachNode(ctx, host, func(ctx context.Context, n *api.NodeListStub) error {
		opts := &api.DrainOptions{DrainSpec: &api.DrainSpec{Deadline: -1}}
		switch {
		case vacatedBy(n) == id:
			return nil
		case n.SchedulingEligibility != api.NodeSchedulingIneligible || isAside(n):
			opts.Meta = map[string]string{"message": "its owner has paused it", vacateKey: id}
		case vacatedBy(n) == "" && n.LastDrain != nil:
			opts.Meta = n.LastDrain.Meta // the drain stays the operator's
		}
		_, err := c.api.Nodes().UpdateDrainOpts(n.ID, opts, (&api.WriteOptions{}).WithContext(ctx))
		return err
	})
}

// EndVacate makes a host's nodes eligible, unless an operator has drained them before or since. It
// includes those that are down, since hostd starts before Nomad's client.
func (c *Client) EndVacate(ctx context.Context, host, id string) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	nodes, err := c.nodes(ctx, fmt.Sprintf(`Attributes[%q] == %q`, HostAttribute, host))
	for _, n := range nodes {
		if vacatedBy(n) != id {
			continue
		}
		if err := c.endDrain(ctx, n.ID); err != nil {
			return callError(err, "node "+n.ID)
		}
	}
	return err
}
