package nomad

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
)

// ErrForbidden is returned when Nomad refuses a call to this client's token.
var ErrForbidden = errors.New(`nomad refuses: the token's ACL policy must have node { policy = "write" }`)

// asideKey marks a node that SetAside has drained. It holds the host's name in the drain's
// metadata, where the next leader finds it.
const asideKey = "joule_silent_host"

// Aside is a node that SetAside has made ineligible.
type Aside struct{ Node, Host string }

// Evict purges a host's nodes that Nomad still takes to be up, and returns how many. Nomad
// then reschedules their allocations at once. A stop or a drain would wait for the dead
// machine to end the old allocations.
//
// If the machine is alive, its client registers again and stops what it ran; use SetAside
// then. Evict leaves eligibility alone, so that a failed purge leaves no node marked.
func (c *Client) Evict(ctx context.Context, host string) (nodes int, err error) {
	err = c.eachNode(ctx, host, func(ctx context.Context, n *api.NodeListStub) error {
		if isAside(n) {
			return nil // it has nothing to replace
		}
		if pauseOf(n) != nil {
			busy, err := c.hasAllocations(ctx, n.ID)
			if !busy {
				return err
			}
		}
		_, _, err := c.api.Nodes().Purge(n.ID, (&api.QueryOptions{}).WithContext(ctx))
		if err != nil && strings.Contains(err.Error(), "node not found") {
			return nil // another leader was first
		}
		if err == nil {
			nodes++
		}
		return err
	})
	return nodes, err
}

// hasAllocations reports whether a node has allocations whose end its client hasn't reported. Their
// replacements wait for that report.
func (c *Client) hasAllocations(ctx context.Context, node string) (bool, error) {
	allocs, _, err := c.api.Nodes().Allocations(node, (&api.QueryOptions{}).WithContext(ctx))
	return slices.ContainsFunc(allocs, func(a *api.Allocation) bool { return !a.ClientTerminalStatus() }), err
}

// SetAside drains a live host's nodes at once and keeps them ineligible until Readmit. It
// returns how many. It skips nodes that an operator has made ineligible.
func (c *Client) SetAside(ctx context.Context, host string) (nodes int, err error) {
	err = c.eachNode(ctx, host, func(ctx context.Context, n *api.NodeListStub) error {
		if n.SchedulingEligibility == api.NodeSchedulingIneligible {
			return nil
		}
		_, err := c.api.Nodes().UpdateDrainOpts(n.ID, &api.DrainOptions{
			DrainSpec: &api.DrainSpec{Deadline: -1, IgnoreSystemJobs: true}, // at once
			Meta:      map[string]string{"message": "joule's servers don't hear this host", asideKey: host},
		}, (&api.WriteOptions{}).WithContext(ctx))
		if err == nil {
			nodes++
		}
		return err
	})
	return nodes, err
}

func isAside(n *api.NodeListStub) bool {
	return n.SchedulingEligibility == api.NodeSchedulingIneligible && n.LastDrain != nil && n.LastDrain.Meta[asideKey] != ""
}

// SetAsides lists the nodes that are set aside.
func (c *Client) SetAsides(ctx context.Context) ([]Aside, error) {
	nodes, err := c.nodes(ctx, fmt.Sprintf(`SchedulingEligibility == "ineligible" and LastDrain.Meta.%s != ""`, asideKey))
	return AsidesOf(nodes), err
}

// AsidesOf returns those of the nodes that are set aside.
func AsidesOf(nodes []*api.NodeListStub) (out []Aside) {
	for _, n := range nodes {
		if isAside(n) {
			out = append(out, Aside{Node: n.ID, Host: n.LastDrain.Meta[asideKey]})
		}
	}
	return out
}

// Readmit lets Nomad place allocations on a node again.
func (c *Client) Readmit(ctx context.Context, node string) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	_, err := c.api.Nodes().ToggleEligibility(node, true, (&api.WriteOptions{}).WithContext(ctx))
	return callError(err, "readmit node "+node)
}

// Drain starts a drain of a host's nodes with a deadline, and returns how many. The machine
// must be alive (see Evict).
func (c *Client) Drain(ctx context.Context, host string, deadline time.Duration) (nodes int, err error) {
	opts := &api.DrainOptions{DrainSpec: &api.DrainSpec{Deadline: deadline}, Meta: map[string]string{"message": "joule host drain"}}
	return c.changeNodes(ctx, host, func(ctx context.Context, node string) error {
		_, err := c.api.Nodes().UpdateDrainOpts(node, opts, (&api.WriteOptions{}).WithContext(ctx))
		return err
	})
}

// Undrain cancels the drain of a host's nodes and makes them eligible.
func (c *Client) Undrain(ctx context.Context, host string) (nodes int, err error) {
	return c.changeNodes(ctx, host, c.endDrain)
}

// endDrain makes a node eligible in a call of its own, because only that call makes Nomad place the jobs that wait (rule R4).
func (c *Client) endDrain(ctx context.Context, node string) error {
	options := (&api.WriteOptions{}).WithContext(ctx)
	if _, err := c.api.Nodes().UpdateDrainOpts(node, &api.DrainOptions{}, options); err != nil {
		return err
	}
	_, err := c.api.Nodes().ToggleEligibility(node, true, options)
	return err
}

func (c *Client) changeNodes(ctx context.Context, host string, change func(ctx context.Context, node string) error) (nodes int, err error) {
	err = c.eachNode(ctx, host, func(ctx context.Context, n *api.NodeListStub) error {
		err := change(ctx, n.ID)
		if err == nil {
			nodes++
		}
		return err
	})
	return nodes, err
}

// reachTimeout bounds how long a client may take to answer through its server.
const reachTimeout = 2 * time.Second

// Reaches reports whether Nomad can call the host's client now. That route is independent
// of settlement's heartbeats.
func (c *Client) Reaches(ctx context.Context, host string) (bool, error) {
	reached := false
	err := c.eachNode(ctx, host, func(ctx context.Context, n *api.NodeListStub) error {
		ctx, cancel := context.WithTimeout(ctx, reachTimeout)
		defer cancel()
		ctx, err := c.forHost(ctx, "")
		if err != nil {
			return err
		}
		_, err = c.api.Nodes().Stats(n.ID, (&api.QueryOptions{}).WithContext(ctx))
		reached = reached || err == nil
		if statusOf(err) == http.StatusForbidden {
			return err
		}
		return nil
	})
	return reached, err
}

// eachNode calls do for the nodes of a host that Nomad takes to be up.
func (c *Client) eachNode(ctx context.Context, host string, do func(context.Context, *api.NodeListStub) error) error {
	nodes, err := c.nodes(ctx, fmt.Sprintf(`Attributes[%q] == %q and Status != %q and Status != %q`,
		HostAttribute, host, api.NodeStatusDown, api.NodeStatusDisconnected))
	if err != nil {
		return err
	}
	for _, n := range nodes {
		ctx, cancel := context.WithTimeout(ctx, c.timeout)
		err := do(ctx, n)
		cancel()
		if err != nil {
			return callError(err, "node "+n.ID)
		}
	}
	return nil
}

func (c *Client) nodes(ctx context.Context, filter string) ([]*api.NodeListStub, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	nodes, _, err := c.api.Nodes().List((&api.QueryOptions{Filter: filter}).WithContext(ctx))
	return nodes, callError(err, "list nodes")
}

// callError wraps an error of Nomad's API as ErrForbidden or ErrUnreachable.
func callError(err error, what string) error {
	switch {
	case err == nil:
		return nil
	case statusOf(err) == http.StatusForbidden:
		return fmt.Errorf("%w: %s", ErrForbidden, what)
	}
	return fmt.Errorf("%w: %s: %v", ErrUnreachable, what, err)
}

// statusOf is the HTTP status that an error came with; 0: none.
func statusOf(err error) int {
	var ur api.UnexpectedResponseError
	if errors.As(err, &ur) && ur.HasStatusCode() {
		return ur.StatusCode()
	}
	return 0
}
