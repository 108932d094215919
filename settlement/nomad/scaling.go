package nomad

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
)

// Scaling is a pool's autoscaling policy: the group's scaling block, with Joule's keys in
// its policy.
type Scaling struct {
	Min, Max int           // of the group's count, standbys included
	Target   uint32        // requests that one task should have at once
	Idle     time.Duration // how long the load must stay low before the pool shrinks
	Standby  int           // the least number of standbys
	Supplier bool          // all slots survive the loss of any one supplier
}

// scalingKeys are the keys of a policy that Joule reads.
var scalingKeys = []string{"target", "idle", "standby", "survive"}

const (
	idleDefault = time.Minute
	idleMin     = time.Second
	idleMost    = 24 * time.Hour
)

// readScaling parses a group's scaling policy. It returns nil if the policy has none of
// Joule's keys, as when it is another autoscaler's.
func readScaling(g *api.TaskGroup, s *Service) (*Scaling, error) {
	if g == nil || g.Scaling == nil || g.Scaling.Enabled != nil && !*g.Scaling.Enabled {
		return nil, nil
	}
	p := g.Scaling.Policy
	ours := func(key string) bool { return slices.Contains(scalingKeys, key) }
	keys := slices.Sorted(maps.Keys(p))
	if !slices.ContainsFunc(keys, ours) {
		return nil, nil
	}
	for _, k := range keys {
		if !ours(k) {
			return nil, fmt.Errorf("scaling.policy.%s: not one of %s: a group can't follow another autoscaler as well", k, strings.Join(scalingKeys, ", "))
		}
	}
	if s == nil {
		if slices.ContainsFunc(g.Tasks, func(t *api.Task) bool { return t.Driver == "joule" && t.Config["service"] != nil }) {
			return nil, nil // it is the other task's
		}
		return nil, errors.New("scaling.policy: a pool is sized by the requests of its service: add a service block to the task's config")
	}
	out := &Scaling{Target: s.MaxConcurrency, Idle: idleDefault, Standby: 1}
	if g.Scaling.Min != nil {
		out.Min = int(*g.Scaling.Min)
	}
	if g.Scaling.Max != nil {
		out.Max = int(*g.Scaling.Max)
	}
	if out.Max < 1 || out.Max > poolMax {
		return nil, fmt.Errorf("scaling.max: must be a number from 1 to %d, got %d", poolMax, out.Max)
	}
	if v := p["target"]; v != nil {
		n, ok := wholeNumber(v)
		if !ok || n < 1 || n > int64(s.MaxConcurrency) {
			return nil, fmt.Errorf("scaling.policy.target: must be a number from 1 to the service's max_concurrency, %d, got %v", s.MaxConcurrency, v)
		}
		out.Target = uint32(n)
	}
	if v := p["standby"]; v != nil {
		n, ok := wholeNumber(v)
		if !ok || n < 0 || n >= int64(out.Max) {
			return nil, fmt.Errorf("scaling.policy.standby: must be a number from 0 to less than max, %d, got %v", out.Max, v)
		}
		out.Standby = int(n)
	}
	out.Standby = min(out.Standby, out.Max-1)
	switch v := p["survive"]; v {
	case nil, "", "host":
	case "supplier":
		out.Supplier = true
	default:
		return nil, fmt.Errorf(`scaling.policy.survive: must be "host" or "supplier", got %v`, v)
	}
	var err error
	out.Idle, err = readIdle(p["idle"])
	return out, err
}

// poolMax is the most tasks that a sized pool has: as many as can hold slots.
const poolMax = slotsMax

func readIdle(v any) (time.Duration, error) {
	if v == nil {
		return idleDefault, nil
	}
	text, _ := v.(string)
	d, err := time.ParseDuration(strings.TrimSpace(text))
	if err != nil || d < idleMin || d > idleMost {
		return 0, fmt.Errorf(`scaling.policy.idle: must be a time from %s to %s such as "90s", got %v`, idleMin, idleMost, v)
	}
	return d, nil
}

// groupOf is a job's group; nil: it has none of that name.
func groupOf(job *api.Job, name string) *api.TaskGroup {
	if job == nil {
		return nil
	}
	for _, g := range job.TaskGroups {
		if g.Name != nil && *g.Name == name {
			return g
		}
	}
	return nil
}

// Group is a task group as its job has it now.
type Group struct {
	Count   int
	Index   uint64 // of the job's last change
	Serves  *Service
	Numbers map[string]int // the index of each allocation that is to run, by id
}

// Ending returns the allocations that Nomad stops when the count falls by n: those with the
// highest indexes.
func (g *Group) Ending(n int) []string {
	last := slices.SortedFunc(maps.Keys(g.Numbers), func(a, b string) int {
		return cmp.Or(cmp.Compare(g.Numbers[b], g.Numbers[a]), strings.Compare(a, b))
	})
	return last[:min(max(n, 0), len(last))]
}

// Group looks a task group up; nil: its job has ended, or has no such group.
func (c *Client) Group(ctx context.Context, namespace, job, group string) (*Group, error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	opts := (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
	j, _, err := c.api.Jobs().Info(job, opts)
	if statusOf(err) == http.StatusNotFound {
		return nil, nil
	}
	if err != nil {
		return nil, callError(err, "job "+job)
	}
	out, err := readGroup(j, groupOf(j, group), jobName{namespace, job})
	if out == nil {
		return nil, err
	}
	allocs, _, err := c.api.Jobs().Allocations(job, false, opts)
	if err != nil {
		return nil, callError(err, "allocations of job "+job)
	}
	for _, a := range allocs {
		if a.TaskGroup == group && a.DesiredStatus == api.AllocDesiredStatusRun {
			out.Numbers[a.ID] = allocIndex(a.Name)
		}
	}
	return out, nil
}

// readGroup reads a job's group, without its Numbers; nil: the job has ended, or has no such group.
func readGroup(j *api.Job, g *api.TaskGroup, name jobName) (_ *Group, err error) {
	// Nomad calls a service job dead whose count is 0, too.
	finished := valueOr(j.Status, "") == "dead" && valueOr(j.Type, "") != api.JobTypeService && g != nil && g.Scaling == nil
	if g == nil || g.Count == nil || j.JobModifyIndex == nil || valueOr(j.Stop, false) || finished || onEveryNode(j) {
		return nil, nil
	}
	out := &Group{Count: *g.Count, Index: *j.JobModifyIndex, Numbers: map[string]int{}}
	for _, t := range g.Tasks {
		if t.Driver != "joule" || t.Config["service"] == nil {
			continue
		}
		if out.Serves, err = serviceOf(g, t); err != nil {
			return nil, fmt.Errorf("%w: job %q task %q: %w", ErrBadTerms, name.id, t.Name, err)
		}
		if out.Serves != nil {
			out.Serves.Namespace, out.Serves.Job = name.namespace, name.id
		}
	}
	return out, nil
}

// allocIndex is the number in an allocation's name, "job.group[3]".
func allocIndex(name string) (n int) {
	if i := strings.LastIndexByte(name, '['); i >= 0 {
		_, _ = fmt.Sscanf(name[i:], "[%d]", &n)
	}
	return n
}

// ErrBusy means that the job can't be scaled now: a deployment is running or about to
// start, or the job has changed.
var ErrBusy = errors.New("nomad scales the job later")

// ErrMayNotScale is returned when Nomad refuses to scale a job for this client's token.
var ErrMayNotScale = errors.New(`nomad refuses: the token's ACL policy must have the capability "scale-job" in the job's namespace`)

// Scale sets a group's count, unless the job has changed since index. Nomad before 1.8.2 ignores
// index. why appears in the job's scaling events. With a nil count it only records an error event.
func (c *Client) Scale(ctx context.Context, namespace, job, group string, count *int, index uint64, why string) error {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	req := &api.ScalingRequest{Target: map[string]string{"Job": job, "Group": group}, Message: why, Error: count == nil, JobModifyIndex: index}
	if count != nil {
		if err := c.checkScheduled(ctx, namespace, job); err != nil {
			return err
		}
		n := int64(*count)
		req.Count = &n
	}
	_, _, err := c.api.Jobs().ScaleWithRequest(job, req, (&api.WriteOptions{Namespace: namespace}).WithContext(ctx))
	switch status := statusOf(err); {
	case status == http.StatusForbidden:
		return fmt.Errorf("%w: job %s", ErrMayNotScale, job)
	case status == http.StatusBadRequest, status == http.StatusConflict,
		status == http.StatusInternalServerError && strings.Contains(err.Error(), api.RegisterEnforceIndexErrPrefix): // the job has changed
		return fmt.Errorf("%w: job %s: %v", ErrBusy, job, err)
	}
	return callError(err, "scale job "+job)
}

// checkScheduled returns ErrBusy while a submitted job waits for Nomad's scheduler. Nomad refuses
// a new count during a deployment, but only the scheduler creates the deployment. A count that is
// set before then replaces the submitted count for the whole deployment.
func (c *Client) checkScheduled(ctx context.Context, namespace, job string) error {
	evals, _, err := c.api.Jobs().Evaluations(job, (&api.QueryOptions{Namespace: namespace}).WithContext(ctx))
	if err != nil {
		return callError(err, "evaluations of job "+job)
	}
	for _, eval := range evals {
		if eval.TriggeredBy == "job-register" && eval.Status == api.EvalStatusPending {
			return fmt.Errorf("%w: job %s has a pending evaluation", ErrBusy, job)
		}
	}
	return nil
}
