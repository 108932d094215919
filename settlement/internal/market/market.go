package market

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Market steers customers' jobs. It is safe for concurrent use.
type Market struct {
	Ranker
	nomad  *api.Client
	state  *nomadstate.Mirror
	claims claims
	warm   warmHosts
	prices atomic.Pointer[priceList] // nil until a large market needs it
	log    *slog.Logger
}

// New returns a market. client sends the server's own token.
func New(r Ranker, client *api.Client, state *nomadstate.Mirror, log *slog.Logger) *Market {
	return &Market{Ranker: r, nomad: client, state: state, log: log}
}

// viewAgeMax is how old the view of Nomad may be for a ranking. A submission's quota check has just brought it up to date.
const viewAgeMax = time.Second

// freeHosts returns the hosts with the room that is neither taken nor claimed.
func (m *Market) freeHosts(ctx context.Context) ([]*nomad.Node, error) {
	if err := m.state.SyncIfOlder(ctx, viewAgeMax); err != nil {
		return nil, err
	}
	isScheduling := func(job nomad.JobID) bool { return m.state.HasEvaluation(job, api.EvalStatusPending) }
	return m.claims.subtract(m.state.Hosts, isScheduling, time.Now()), nil
}

// placeTimeout bounds what placement adds to a submission.
const placeTimeout = 5 * time.Second

// Place adds the placement to a job that is about to be registered. A job that Nomad has already keeps
// its placement unless tasks are added or replaced anyway, so submitting it again changes nothing.
func (m *Market) Place(ctx context.Context, job *api.Job) error {
	ctx, cancel := context.WithTimeout(ctx, placeTimeout)
	defer cancel()
	stored, err := m.runningVersion(ctx, job)
	if err != nil {
		return err
	}
	copyPlacement(job, stored)
	err = m.place(ctx, job, stored != nil, nil)
	if err != nil && nomad.IsLocated(job) { // Nomad alone would put it anywhere
		return err
	}
	if err != nil {
		m.log.WarnContext(ctx, "a job is placed without a new ranking", "namespace", *job.Namespace, "job", *job.ID, "error", err)
	}
	return nil
}

// PlaceForPlan is Place for a dry run. The plan shows only the customer's own changes, and it finds
// room wherever the leader would after renewing the shortlist.
func (m *Market) PlaceForPlan(ctx context.Context, job *api.Job) error {
	ctx, cancel := context.WithTimeout(ctx, placeTimeout)
	defer cancel()
	stored, err := m.runningVersion(ctx, job)
	if err != nil {
		return err
	}
	copyPlacement(job, stored)
	if !slices.ContainsFunc(job.TaskGroups, func(g *api.TaskGroup) bool { return nomad.ShortlistOf(g) != nil }) {
		return m.widenForPlan(ctx, job)
	}
	plan, _, err := m.nomad.Jobs().Plan(job, false, write(ctx, *job.Namespace))
	if err == nil && len(plan.FailedTGAllocs) > 0 {
		return m.widenForPlan(ctx, job)
	}
	return nil // the caller's own plan reports an invalid job
}

// widenForPlan lets a dry run use every host on which the job may run.
func (m *Market) widenForPlan(ctx context.Context, job *api.Job) error {
	if nomad.IsLocated(job) {
		return m.confineForPlan(ctx, job)
	}
	for _, group := range job.TaskGroups {
		setShortlist(group, nil)
	}
	return nil
}

// runningVersion returns the job as Nomad has it, or nil if it is new or stopped.
func (m *Market) runningVersion(ctx context.Context, job *api.Job) (*api.Job, error) {
	if err := m.state.SyncIfOlder(ctx, viewAgeMax); err != nil {
		return nil, err
	}
	if m.state.Job(nomad.JobID{Namespace: *job.Namespace, ID: *job.ID}) == nil {
		return nil, nil
	}
	stored, _, err := m.nomad.Jobs().Info(*job.ID, query(ctx, *job.Namespace))
	if isNotFound(err) || err == nil && *stored.Stop {
		return nil, nil
	}
	return stored, err
}

func isNotFound(err error) bool {
	answer, ok := errors.AsType[api.UnexpectedResponseError](err)
	return ok && answer.StatusCode() == http.StatusNotFound
}

// place keeps the job off the barred hosts, unless it fits on no other.
func (m *Market) place(ctx context.Context, job *api.Job, exists bool, barred []string) error {
	var updates map[string]*api.DesiredUpdates
	var allocs []*api.AllocationListStub
	if exists {
		plan, _, err := m.nomad.Jobs().Plan(job, true, write(ctx, *job.Namespace))
		if err != nil || plan.Diff == nil || plan.Diff.Type == "None" {
			return err
		}
		if plan.Annotations != nil {
			updates = plan.Annotations.DesiredTGUpdates
		}
		allocs, _, err = m.nomad.Jobs().Allocations(*job.ID, false, query(ctx, *job.Namespace))
		if err != nil {
			return err
		}
	}
	nodes, err := m.freeHosts(ctx)
	if err != nil {
		return err
	}
	how := methodOf(job)
	for _, group := range job.TaskGroups {
		g, err := stateOf(job, group, allocs)
		if err != nil {
			return err
		}
		g.spoilers = append(spoilersOf(g, m.state), barred...)
		change := &api.DesiredUpdates{}
		if updates[*group.Name] != nil {
			change = updates[*group.Name]
		}
		// If a new constraint moves only some tasks, a new affinity would replace the others too.
		moves := change.DestructiveUpdate+change.Canary > 0
		g.replaced = g.replaced || moves && change.InPlaceUpdate == 0
		if err := m.placeGroup(g, how, nodes, moves || change.Place > 0); err != nil {
			return err
		}
		if err := checkConfined(job, group, how); err != nil {
			return err
		}
	}
	return nil
}

func (m *Market) placeGroup(g *groupState, how method, nodes []*nomad.Node, grows bool) error {
	if how != byShortlist && g.need.Location.Anywhere() {
		setShortlist(g.group, nil)
	} else if how != byShortlist {
		if _, err := m.confine(g, nodes); err != nil {
			return err
		}
	}
	switch {
	case how == unsteered && g.replaced:
		setAffinities(g.group)
	case how == byLadder && g.replaced:
		ranking, err := m.rankForPlacement(g, nodes)
		if err != nil {
			return err
		}
		m.warm.prefer(g, ranking.Quotes, time.Now())
		setAffinities(g.group, ladder(ranking.Quotes)...)
	case how == byShortlist && (g.replaced || grows && isSteered(g.group)):
		p, err := m.propose(g, nodes)
		if err != nil {
			return err
		}
		p.apply(g)
		m.claims.add(g, p.preferred, time.Now())
		m.Warm.remember(g, slices.Concat(p.kept, hostsOf(p.preferred)), time.Now())
	case !g.need.Location.Anywhere() && nomad.ShortlistOf(g.group) == nil:
		_, err := m.confine(g, nodes)
		return err
	}
	return nil
}

// isSteered reports whether a group came through Place.
func isSteered(group *api.TaskGroup) bool {
	return slices.ContainsFunc(group.Affinities, isOurAffinity)
}

func stateOf(job *api.Job, group *api.TaskGroup, allocs []*api.AllocationListStub) (*groupState, error) {
	if group.Name == nil {
		return nil, errors.New("a group has no name")
	}
	need, err := nomad.NeedOf(job, group)
	if err != nil {
		return nil, fmt.Errorf("group %q: %w", *group.Name, err)
	}
	g := &groupState{job: nomad.JobID{Namespace: *job.Namespace, ID: *job.ID}, group: group, need: need, isRun: job.Meta[nomad.RunMeta] != ""}
	g.isBatch, g.images = job.Type != nil && *job.Type == api.JobTypeBatch, nomadstate.ImagesOf(job)
	g.mounts, _ = volume.ParseMounts(job.Meta[volume.Meta]) // the host refuses what can't be read
	for _, a := range allocs {
		ended := slices.Contains([]string{api.AllocClientStatusComplete, api.AllocClientStatusFailed, api.AllocClientStatusLost}, a.ClientStatus)
		if a.TaskGroup == *group.Name && a.DesiredStatus == api.AllocDesiredStatusRun && !ended {
			g.live = append(g.live, a)
		}
	}
	g.replaced = len(g.live) == 0
	return g, nil
}

func query(ctx context.Context, namespace string) *api.QueryOptions {
	return (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
}

func write(ctx context.Context, namespace string) *api.WriteOptions {
	return (&api.WriteOptions{Namespace: namespace}).WithContext(ctx)
}
