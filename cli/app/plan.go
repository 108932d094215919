package app

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/sleep"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/refusal"
)

// versionBytesMax bounds the variables and the command together. Linux takes 128 KiB for one of them.
const versionBytesMax = 100 << 10

// Plan is a deploy that hasn't changed anything yet.
type Plan struct {
	Changes []Change
	Edits   []string // of the job, made by hand; no setting stands for them, so the deploy would undo them
	NoRoom  string   // why the tasks find no hosts; "": they do
	Rolling bool     // there is no room for one task more, so an old one ends before the first new one starts

	old *App
	job *api.Job
}

// Outline returns the job for an estimate.
func (p *Plan) Outline() string { return Outline(p.job) }

// Plan works out what it takes to give an app these settings.
func (c *Client) Plan(ctx context.Context, old *App, s *Spec) (_ *Plan, err error) {
	if n := len(s.version()); n > versionBytesMax {
		return nil, failure(refusal.ExitInvalid, "--env, --command: must be at most %d KiB together (got %d)", versionBytesMax>>10, n>>10)
	}
	p := &Plan{old: old}
	s.takesSlices = false
	if p.job, err = c.jobOf(ctx, s); err != nil {
		return nil, err
	}
	if !s.Workers {
		if err := c.keepSnapshots(ctx, p, s); err != nil {
			return nil, err
		}
	}
	group, s := p.job.TaskGroups[0], specOf(p.job)
	p.Changes = Changes(old.Spec, s)
	if old.Running {
		group.Count = new(s.count(*old.job.TaskGroups[0].Count))
	}
	if old.Spec != nil {
		if p.Edits, err = c.edits(ctx, old); err != nil {
			return nil, err
		}
	}
	if old.good != nil {
		p.job.Meta[previousMeta] = specOf(old.good).version()
		if p.job.Meta[previousMeta] == s.version() {
			p.job.Meta[previousMeta] = old.good.Meta[previousMeta]
		}
	}
	// Tasks that are ending hold their room for some seconds.
	for try := 1; ; try++ {
		if full, err := c.findRoom(ctx, p); !full || try == 10 || !sleep.For(ctx, time.Second) {
			return p, err
		}
	}
}

// findRoom sets Rolling and NoRoom. full reports that there are hosts which lack only free resources.
func (c *Client) findRoom(ctx context.Context, p *Plan) (full bool, _ error) {
	group := p.job.TaskGroups[0]
	if p.job.IsPeriodic() { // it needs room only when it runs
		return false, nil
	}
	p.Rolling, group.Update.Canary, group.Update.AutoPromote = false, new(1), new(true)
	plan, err := c.dryRun(ctx, p.job)
	if len(plan.FailedTGAllocs) > 0 && p.old.Running && *group.Count > 1 {
		p.Rolling, group.Update.Canary, group.Update.AutoPromote = true, new(0), new(false)
		plan, err = c.dryRun(ctx, p.job)
	}
	p.NoRoom = nomad.Missing(plan.FailedTGAllocs)
	failed := plan.FailedTGAllocs[*group.Name]
	return failed != nil && failed.NodesExhausted > 0, err
}

func (c *Client) jobOf(ctx context.Context, s *Spec) (*api.Job, error) {
	hcl, err := s.HCL()
	if err != nil {
		return nil, err
	}
	job, err := c.parse(ctx, hcl, nil)
	if err == nil {
		// The task's own value hides the job's: the old version's variables stay out of the new one's environment.
		job.TaskGroups[0].Tasks[0].SetMeta(previousMeta, "")
	}
	return job, err
}

func (c *Client) dryRun(ctx context.Context, job *api.Job) (out api.JobPlanResponse, err error) {
	err = c.put(ctx, "/v1/job/"+*job.ID+"/plan", api.JobPlanRequest{Job: job, Diff: true}, &out)
	return out, err
}

// edits names the fields in which an app's job differs from the one that its settings make.
func (c *Client) edits(ctx context.Context, a *App) (names []string, _ error) {
	job, err := c.jobOf(ctx, a.Spec)
	if err != nil {
		return nil, err
	}
	names, err = c.Differences(ctx, job)
	if err != nil {
		return nil, err
	}
	if scaling := a.job.TaskGroups[0].Scaling; a.Spec.Serves() && (len(scaling.Policy) != 1 || scaling.Policy["idle"] != job.TaskGroups[0].Scaling.Policy["idle"]) {
		names = append(names, "Scaling") // older versions of Nomad leave it out of their diff
	}
	ours := []string{"Count", "Stop", "Meta[" + previousMeta + "]", "Meta[" + volume.KeptMeta + "]", "Update.Canary", "Update.AutoPromote"}
	return slices.DeleteFunc(names, func(name string) bool { return slices.Contains(ours, name) || strings.HasPrefix(name, "Scaling.") }), nil
}

// Differences names the fields in which a job differs from the one that Nomad has.
func (c *Client) Differences(ctx context.Context, job *api.Job) ([]string, error) {
	plan, err := c.dryRun(ctx, job)
	if err != nil {
		return nil, err
	}
	names := differing("", plan.Diff.Fields, plan.Diff.Objects)
	for _, g := range plan.Diff.TaskGroups {
		names = append(names, differing("", g.Fields, g.Objects)...)
		for _, t := range g.Tasks {
			names = append(names, differing("", t.Fields, t.Objects)...)
		}
	}
	return names, nil
}

func differing(prefix string, fields []*api.FieldDiff, objects []*api.ObjectDiff) (names []string) {
	for _, f := range fields {
		if f.Type != "None" {
			names = append(names, prefix+f.Name)
		}
	}
	for _, o := range objects {
		if slices.ContainsFunc(o.Fields, func(f *api.FieldDiff) bool { return nomad.IsPlacement(f.Old) || nomad.IsPlacement(f.New) }) {
			continue // the servers' own
		}
		if o.Type == "Edited" {
			names = append(names, differing(prefix+o.Name+".", o.Fields, o.Objects)...)
		} else if o.Type != "None" {
			names = append(names, prefix+o.Name)
		}
	}
	return names
}
