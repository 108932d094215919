// Package nomad is settlement's bridge to the Nomad cluster: it tells which
// allocation a host asks a lease for, on which host Nomad placed it, and what
// the customer's job allows. Hosts are never believed on any of this.
//
// It knows nothing of ledger rules.
package nomad

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/money"
)

// HostAttribute is the node attribute in which the driver publishes the name
// of the host it runs on.
const HostAttribute = "driver.joule.host"

// The reasons why a task may not have a lease.
var (
	// ErrNoAllocation is returned when Nomad knows no such allocation, or the
	// allocation has no such task.
	ErrNoAllocation = errors.New("no such allocation")
	// ErrNotWanted is returned when Nomad does not want the allocation to run.
	ErrNotWanted = errors.New("allocation is not meant to run")
	// ErrBadTerms is returned when the job says something that can't be kept to, such as a
	// budget that is no amount.
	ErrBadTerms = errors.New("job terms")
	// ErrUnreachable is returned when Nomad did not answer; the same question
	// may be answered later.
	ErrUnreachable = errors.New("nomad is unreachable")
)

// Task is one task of an allocation, as Nomad has it.
type Task struct {
	Namespace string
	Job       string
	Parent    string // the job that Job is a dispatched or periodic run of; "": none
	Group     string
	Name      string
	RerunOf   string // the allocation in which this batch task began before; "": none
	NodeID    string
	Host      string // the node's HostAttribute; "" when it publishes none
	// What Nomad granted.
	MilliCores uint32 // every core of the node: Nomad's cpu shares are a weight, not a limit
	MemoryMiB  uint32
	Devices    []string // UUIDs of the GPUs
	Cards      []string // the model of each, if Nomad chose them
	// What the customer's job allows, in nUSD; 0 is no limit.
	MaxPrices  dimension.Prices
	BudgetNUSD int64
	Cap        PriceCap // on the price of Demand
	LooseCap   bool     // Cap only limits the host's prices, and not what the task's usage costs
	Demand     Demand
	// MaxPerMs holds the value of each extra dimension's LimitKey; 0: not given.
	MaxPerMs [dimension.Extras]uint64

	Secrets []string // that the job names

	Constraints []api.Constraint // on the driver's attributes; see UnmetConstraint
	Location    Location
	Shortlisted []string // hosts; nil unless the job has a Location

	Slots uint16 // that the group's pool is to have; 0: the job asks for none
	Count int    // of the group
	// Scaled: the pool's size follows what it has to do, Slots is only what it begins with.
	Scaled  bool
	Rollout Rollout // of a pool's task
}

// Client asks a Nomad API. It is safe for concurrent use.
type Client struct {
	api     *api.Client
	bare    http.RoundTripper // without the token
	tokens  *tokenSources
	timeout time.Duration
}

// Task looks one task of an allocation up. Its errors wrap one of the
// sentinels above and name the allocation.
func (c *Client) Task(ctx context.Context, allocID, task string) (*Task, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	opts := (&api.QueryOptions{Namespace: api.AllNamespacesNamespace}).WithContext(ctx)
	alloc, _, err := c.api.Allocations().Info(allocID, opts)
	if err != nil {
		return nil, lookupError(err, "allocation", allocID)
	}
	if err := wanted(alloc, task); err != nil {
		return nil, err
	}
	node, _, err := c.api.Nodes().Info(alloc.NodeID, (&api.QueryOptions{}).WithContext(ctx))
	if err != nil {
		return nil, lookupError(err, "node", alloc.NodeID)
	}
	t, err := describe(alloc, node, task)
	if err == nil && t.Scaled && t.Rollout.AwaitReady && c.placedByScaling(ctx, alloc) {
		t.Rollout.AwaitReady, t.Rollout.Trial = false, false
	}
	if err == nil && t.Slots == 0 {
		if t.RerunOf, err = c.earlierRun(ctx, alloc, task); err != nil {
			return nil, err
		}
	}
	return t, err
}

// wanted says whether Nomad wants a task of an allocation to run. A poststop task
// does so once the others have ended: the allocation is to stop then, or has failed
// already.
func wanted(alloc *api.Allocation, task string) error {
	if spec := findTask(alloc, task); spec != nil && spec.Lifecycle != nil && spec.Lifecycle.Hook == api.TaskLifecycleHookPoststop {
		if state := alloc.TaskStates[task]; state != nil && state.State == "dead" {
			return fmt.Errorf("%w: task %q of allocation %s has ended", ErrNotWanted, task, alloc.ID)
		}
		return nil
	}
	if alloc.DesiredStatus != api.AllocDesiredStatusRun {
		return fmt.Errorf("%w: allocation %s is to %s", ErrNotWanted, alloc.ID, alloc.DesiredStatus)
	}
	if alloc.ServerTerminalStatus() || alloc.ClientTerminalStatus() {
		return fmt.Errorf("%w: allocation %s is %s", ErrNotWanted, alloc.ID, alloc.ClientStatus)
	}
	return nil
}

// Lost reports whether Nomad has given up the node that an allocation is on, with the
// allocation running. It has not while it waits for a node to come back, as a job's
// disconnect block asks. Its errors are those of Task.
func (c *Client) Lost(ctx context.Context, allocID string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	alloc, _, err := c.api.Allocations().Info(allocID, (&api.QueryOptions{Namespace: api.AllNamespacesNamespace}).WithContext(ctx))
	if err != nil {
		return false, lookupError(err, "allocation", allocID)
	}
	switch alloc.ClientStatus {
	case api.AllocClientStatusLost:
		return true, nil
	case api.AllocClientStatusRunning, api.AllocClientStatusPending, api.AllocClientStatusUnknown:
	default:
		return false, nil // its client has said how it ended
	}
	node, _, err := c.api.Nodes().Info(alloc.NodeID, (&api.QueryOptions{}).WithContext(ctx))
	if err != nil {
		err = lookupError(err, "node", alloc.NodeID)
		if errors.Is(err, ErrNoAllocation) {
			return true, nil // the node was purged
		}
		return false, err
	}
	return node.Status == api.NodeStatusDown, nil
}

// describe is the pure part of Task.
func describe(alloc *api.Allocation, node *api.Node, task string) (*Task, error) {
	spec := findTask(alloc, task)
	if spec == nil {
		return nil, fmt.Errorf("%w: allocation %s has no task %q", ErrNoAllocation, alloc.ID, task)
	}
	t := &Task{
		Namespace: alloc.Namespace,
		Job:       alloc.JobID,
		Parent:    parent(alloc),
		Group:     alloc.TaskGroup,
		Name:      task,
		NodeID:    alloc.NodeID,
		Secrets:   secretsOf(spec.Config),
		Host:      node.Attributes[HostAttribute],
	}
	t.Constraints = driverConstraints(alloc)
	cores, err := strconv.ParseUint(node.Attributes["cpu.numcores"], 10, 16)
	if err != nil || cores == 0 {
		return nil, fmt.Errorf("%w: node %s: attribute cpu.numcores is %q", ErrUnreachable, node.ID, node.Attributes["cpu.numcores"])
	}
	t.MilliCores = uint32(cores * 1000)
	if alloc.AllocatedResources == nil || alloc.AllocatedResources.Tasks[task] == nil {
		return nil, fmt.Errorf("%w: allocation %s has no resources for task %q", ErrNoAllocation, alloc.ID, task)
	}
	granted := alloc.AllocatedResources.Tasks[task]
	t.MemoryMiB = uint32(granted.Memory.MemoryMB)
	for _, d := range granted.Devices {
		if d.Type == "gpu" {
			t.Devices = append(t.Devices, d.DeviceIDs...)
			for range d.DeviceIDs {
				t.Cards = append(t.Cards, d.Name)
			}
		}
	}
	// Nomad itself places no job with a signal that it doesn't know, but for this one.
	if strings.EqualFold(spec.KillSignal, "SIGNULL") {
		return nil, fmt.Errorf("%w: job %q task %q: kill_signal: %q ends no program: leave it out, or write one that does, such as \"SIGINT\"", ErrBadTerms, alloc.JobID, task, spec.KillSignal)
	}
	if err := checkCards(alloc, node, spec); err != nil {
		return nil, fmt.Errorf("%w: job %q task %q: %w", ErrBadTerms, alloc.JobID, task, err)
	}
	if err := t.readDevices(spec.Config); err != nil {
		return nil, fmt.Errorf("%w: job %q task %q: %w", ErrBadTerms, alloc.JobID, task, err)
	}
	if err := t.readPool(spec.Config, alloc); err != nil {
		return nil, fmt.Errorf("%w: job %q task %q: %w", ErrBadTerms, alloc.JobID, task, err)
	}
	serves, err := serviceOf(groupOf(alloc.Job, alloc.TaskGroup), spec)
	if err != nil {
		return nil, fmt.Errorf("%w: job %q task %q: %w", ErrBadTerms, alloc.JobID, task, err)
	}
	t.Scaled = serves != nil && serves.Scaling != nil
	if t.Slots > 0 {
		t.Rollout = rolloutOf(alloc, spec)
	}
	t.Demand = demandOf(groupOf(alloc.Job, alloc.TaskGroup), spec)
	if t.Cap, err = PriceCapOf(alloc.Job); err != nil {
		return nil, fmt.Errorf("%w: job %q: %w", ErrBadTerms, alloc.JobID, err)
	}
	if t.Location, err = LocationOf(alloc.Job.Meta); err != nil {
		return nil, fmt.Errorf("%w: job %q: %w", ErrBadTerms, alloc.JobID, err)
	}
	if s := ShortlistOf(groupOf(alloc.Job, alloc.TaskGroup)); s != nil && s.Located {
		t.Shortlisted = s.Hosts
	}
	t.LooseCap = alloc.Job.Meta[StrictCapMeta] != "true"
	if err := t.readTerms(spec.Config); err != nil {
		return nil, fmt.Errorf("%w: job %q task %q: %w", ErrBadTerms, alloc.JobID, task, err)
	}
	return t, nil
}

// parent is the parameterized or periodic job that an allocation's job is a run of.
func parent(alloc *api.Allocation) string {
	if alloc.Job == nil || alloc.Job.ParentID == nil {
		return ""
	}
	return *alloc.Job.ParentID
}

// readDevices adds the GPUs that the job names itself, past Nomad's device
// plugin.
func (t *Task) readDevices(config map[string]any) error {
	v, ok := config["devices"]
	if !ok || v == nil {
		return nil
	}
	list, ok := v.([]any)
	if !ok {
		return fmt.Errorf("devices: want a list of UUIDs, got %v", v)
	}
	if len(t.Devices) > 0 && len(list) > 0 {
		return fmt.Errorf("devices: the task's resources have a device block already: use one of the two (got %v)", v)
	}
	for _, v := range list {
		uuid, ok := v.(string)
		if !ok {
			return fmt.Errorf("devices: want UUIDs in quotes, got %v", v)
		}
		t.Devices = append(t.Devices, uuid)
	}
	return nil
}

func findTask(alloc *api.Allocation, task string) *api.Task {
	if alloc.Job == nil {
		return nil
	}
	for _, g := range alloc.Job.TaskGroups {
		if g.Name == nil || *g.Name != alloc.TaskGroup {
			continue
		}
		for _, t := range g.Tasks {
			if t.Name == task && t.Driver == "joule" {
				return t
			}
		}
	}
	return nil
}

// readTerms reads max_price, budget and usage limits from the task's config block as Nomad
// keeps it.
func (t *Task) readTerms(config map[string]any) error {
	block, err := singleBlock(config["max_price"])
	if err != nil {
		return fmt.Errorf("max_price: %w", err)
	}
	for name, value := range block {
		i := slices.Index(dimension.Names(), name)
		if i < 0 {
			return fmt.Errorf("max_price.%s: unknown dimension", name)
		}
		if t.MaxPrices[i], err = parseUSD("max_price."+name, value); err != nil {
			return err
		}
		if i >= dimension.Core {
			t.MaxPrices[i] = max(t.MaxPrices[i], 1) // the job means "free", but to the ledger 0 is "not given"
		}
	}
	for i := range t.MaxPerMs {
		// The driver validates the value, which Nomad keeps as a number or as text.
		if limit, err := strconv.ParseFloat(fmt.Sprint(config[dimension.Extra(i).LimitKey]), 64); err == nil && limit >= 1 {
			t.MaxPerMs[i] = uint64(min(limit, float64(dimension.Extra(i).MaxPerMs)))
		}
	}
	if v, ok := config["budget"]; ok && v != nil {
		if t.BudgetNUSD, err = parseUSD("budget", v); err != nil {
			return err
		}
	}
	return nil
}

func parseUSD(field string, v any) (int64, error) {
	s, ok := v.(string)
	if !ok {
		return 0, fmt.Errorf("%s: want an amount in quotes, got %v", field, v)
	}
	return money.Parse(money.USD, field, s)
}

// singleBlock reads an HCL block as Nomad stores it: a map, or a list of maps.
func singleBlock(v any) (map[string]any, error) {
	switch b := v.(type) {
	case nil:
		return nil, nil
	case map[string]any:
		return b, nil
	case []map[string]any:
		if len(b) == 1 {
			return b[0], nil
		}
	case []any:
		if len(b) == 1 {
			return singleBlock(b[0])
		}
	}
	return nil, fmt.Errorf("want one block, got %v", v)
}

// lookupError tells "there is none" from "could not ask".
func lookupError(err error, kind, id string) error {
	var ur api.UnexpectedResponseError
	if errors.As(err, &ur) && ur.HasStatusCode() {
		switch code := ur.StatusCode(); {
		case code == http.StatusNotFound,
			code == http.StatusBadRequest, // not a UUID
			// An id that is no UUID is answered with 500 and this text.
			code == http.StatusInternalServerError && strings.Contains(ur.Body(), "UUID"):
			return fmt.Errorf("%w: %s %q", ErrNoAllocation, kind, id)
		}
	}
	return fmt.Errorf("%w: look up %s %q: %v", ErrUnreachable, kind, id, err)
}
