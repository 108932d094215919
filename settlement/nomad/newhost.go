package nomad

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"
)

// ClientSettings are what Nomad's servers say that a client needs.
type ClientSettings struct {
	Servers []string // their RPC addresses
	Region  string   // "": there are several
	ACLs    bool
}

// ClientSettings asks only what any token may ask.
func (c *Client) ClientSettings(ctx context.Context) (s ClientSettings, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	opts := (&api.QueryOptions{}).WithContext(ctx)
	var regions []string
	if _, err = c.api.Raw().Query("/v1/status/peers", &s.Servers, opts); err == nil {
		_, err = c.api.Raw().Query("/v1/regions", &regions, opts)
	}
	if len(regions) == 1 {
		s.Region = regions[0]
	}
	_, _, aclErr := c.api.ACLPolicies().List(opts)
	s.ACLs = aclErr == nil || !strings.Contains(aclErr.Error(), "ACL support disabled")
	return s, callError(err, "list Nomad's servers")
}

const (
	// TestCustomer pays for hosts' test tasks.
	TestCustomer = "joule-test"
	// TestImage is where `joule join` leaves the test task's image.
	TestImage = "/var/lib/joule/test-image/test.tar"
)

// TestJob is the name of a host's test job. Its budget bounds what the host earns by all its tries.
func TestJob(host string) string { return "test-" + host }

// StartTestTask runs the image that `joule join` leaves on a host, with a network and an /out as customers'
// tasks have, and with a GPU if the host has one free. It replaces an earlier try.
func (c *Client) StartTestTask(ctx context.Context, namespace, host string) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	task := api.NewTask("test", "joule").Require(&api.Resources{CPU: new(100), MemoryMB: new(64)})
	task.Config = map[string]any{"image": "docker-archive:" + TestImage, "budget": "0.10", "volumes": []string{"local/out:/out"}}
	if c.hasFreeGPU(ctx, host) {
		task.Resources.Devices = []*api.RequestedDevice{{Name: "nvidia/gpu", Count: new(uint64(1))}}
	}
	group := api.NewTaskGroup("test", 1).AddTask(task)
	if !c.lacksBridgePlugin(ctx, host) {
		group.Networks = []*api.NetworkResource{{Mode: "bridge"}}
	}
	group.RestartPolicy = &api.RestartPolicy{Attempts: new(0), Mode: new("fail")}
	group.ReschedulePolicy = &api.ReschedulePolicy{Attempts: new(0), Unlimited: new(false)}
	job := &api.Job{ID: new(TestJob(host)), Type: new(api.JobTypeBatch), Namespace: &namespace, Datacenters: []string{"*"}}
	job.Constrain(api.NewConstraint("${attr."+HostAttribute+"}", "=", host)).AddTaskGroup(group)
	opts := (&api.WriteOptions{Namespace: namespace}).WithContext(ctx)
	_, _, _ = c.api.Jobs().Deregister(*job.ID, true, opts) // there may be none
	_, _, err := c.api.Jobs().Register(job, opts)
	return callError(err, "start the test task")
}

// lacksBridgePlugin reports whether a host's Nomad client has found no CNI plugins. Such a host takes only tasks without a
// bridge network, and a test with one would put it into quarantine.
func (c *Client) lacksBridgePlugin(ctx context.Context, host string) (lacks bool) {
	_ = c.eachNode(ctx, host, func(ctx context.Context, n *api.NodeListStub) error { // if in doubt, the test has a bridge
		node, _, err := c.api.Nodes().Info(n.ID, (&api.QueryOptions{}).WithContext(ctx))
		lacks = err == nil && node.Attributes["plugins.cni.version.bridge"] == ""
		return err
	})
	return lacks
}

// hasFreeGPU reports whether Nomad could give a task on the host a GPU now.
func (c *Client) hasFreeGPU(ctx context.Context, host string) bool {
	nodes, _ := c.Nodes(ctx) // without them, the test task gets no GPU
	for _, node := range nodes {
		if node.Host == host && !node.Down && node.HasFreeGPU() {
			return true
		}
	}
	return false
}

// HasFreeGPU reports whether the node's device plugin has a GPU that no allocation holds.
func (n *Node) HasFreeGPU() bool { return n.Total.GPUs > n.HeldGPUs() }

// HeldGPUs counts the GPUs of the node's allocations.
func (n *Node) HeldGPUs() int64 {
	var used Amount
	for _, amount := range n.Allocs {
		used.Add(amount)
	}
	return used.GPUs
}

// TestTaskState returns "none", "pending", "failed" or "complete", and the event that says most about it.
func (c *Client) TestTaskState(ctx context.Context, namespace, host string) (state, event string, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	opts := (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
	if _, _, err := c.api.Jobs().Info(TestJob(host), opts); statusOf(err) == http.StatusNotFound {
		return "none", "", nil
	}
	allocs, _, err := c.api.Jobs().Allocations(TestJob(host), false, opts) // newest first
	if len(allocs) == 0 {
		evals, _, _ := c.api.Jobs().Evaluations(TestJob(host), opts) // newest first
		if i := slices.IndexFunc(evals, func(e *api.Evaluation) bool { return len(e.FailedTGAllocs) > 0 }); i >= 0 {
			event = ": " + Missing(evals[i].FailedTGAllocs)
			if m := evals[i].FailedTGAllocs["test"]; m != nil && m.ConstraintFiltered["missing network"] > 0 {
				event = ": Nomad finds no bridge module in the kernel: try modprobe bridge, then systemctl restart nomad"
			}
		}
		return "pending", "it finds no place on this machine" + event, callError(err, "look at the test task")
	}
	event = "it is placed on this machine, whose Nomad client hasn't reported on it: see journalctl -u nomad"
	for _, task := range allocs[0].TaskStates {
		for _, e := range task.Events {
			event = cmp.Or(e.DisplayMessage, e.Type)
			if e.Type == api.TaskDriverFailure || e.Type == api.TaskSetupFailure || e.Type == api.TaskTerminated {
				break
			}
		}
	}
	switch allocs[0].ClientStatus {
	case api.AllocClientStatusPending, api.AllocClientStatusRunning:
		return "pending", event, nil
	case api.AllocClientStatusComplete:
		return "complete", event, nil
	}
	return "failed", event, nil
}
