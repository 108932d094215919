package reliability

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/sleep"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/nomad"
)

// crashNews is for how long a crash can stop its job. A new leader leaves older ones alone, since the customer
// may have fixed the job after the last leader had stopped it.
const crashNews = 5 * time.Minute

// Cards is the leader's duty of stopping the jobs that crash card after card. Runs are left to package runjudge.
type Cards struct {
	State *nomadstate.Mirror
	Stop  func(ctx context.Context, job nomad.JobID, why string) error
	Log   *slog.Logger

	handled map[string]bool // by allocation
}

// Run stops such jobs until ctx ends.
func (c *Cards) Run(ctx context.Context) {
	for sleep.For(ctx, lookEvery) {
		if err := c.round(ctx); err != nil && ctx.Err() == nil {
			c.Log.WarnContext(ctx, "can't stop a job that crashes GPUs", "error", err)
		}
	}
}

func (c *Cards) round(ctx context.Context) (err error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	handled := map[string]bool{}
	for _, killer := range c.State.CardKillers(api.AllNamespacesNamespace) {
		var failure error
		if !c.handled[killer.Last.ID] && time.Since(killer.Last.CardCrash) < crashNews {
			failure = c.stop(ctx, killer)
		}
		handled[killer.Last.ID] = failure == nil
		err = errors.Join(err, failure)
	}
	c.handled = handled
	return err
}

// stop stops a job, and any periodic or dispatched run of it that has crashed last.
func (c *Cards) stop(ctx context.Context, killer nomadstate.CardKiller) error {
	for _, id := range slices.Compact([]nomad.JobID{killer.Job, killer.Last.Job()}) {
		job := c.State.Job(id)
		spec, err := c.State.Spec(ctx, job)
		if err == nil && job != nil && (!spec.IsRun || job.Type != api.JobTypeBatch) {
			err = c.Stop(ctx, id, killer.Why)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
