package app

import (
	"context"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

// addPriceCap gives an app without price limits of its own a cap that follows from today's quote. A new
// cap replaces the tasks, so it is only set when they are replaced anyway.
func (d *Deployment) addPriceCap(ctx context.Context, s *Spec) error {
	old := d.Old.Spec
	hasDefault := s.MaxStandbyHourly != ""
	requires := s.Requires
	if old != nil {
		requires.LackedArch = old.Requires.LackedArch // an app of release 0.7 has none, and must keep its cap
	}
	resized := old != nil && (old.CPU != s.CPU || old.MemoryMiB != s.MemoryMiB || old.GPU != s.GPU || old.GPUs != s.GPUs || old.Location != s.Location || old.Requires != requires)
	if hasDefault && (resized || !d.Old.Running || len(s.MaxPrice) > 0) {
		s.MaxHourly, s.MaxStandbyHourly = "", ""
	}
	replaced := !d.Old.Running || old.version() != s.version() || old.MaxHourly != s.MaxHourly || old.Location != s.Location
	if s.MaxHourly != "" || len(s.MaxPrice) > 0 || !replaced {
		return nil
	}
	job, err := d.Nomad.jobOf(ctx, s)
	if err != nil {
		return err
	}
	resp, err := ask(ctx, d, settlement.EstimateJob, &joulev1.EstimateJobRequest{NomadJob: Outline(job)})
	if err != nil {
		d.Hint("the app gets no price cap, because the hosts' prices are unknown: %v", err)
		return nil
	}
	if quote := resp.Groups[0]; quote.MaxHourlyNusd > 0 {
		s.MaxHourly = money.Number(money.USD, quote.MaxHourlyNusd)
		s.MaxStandbyHourly = money.Number(money.USD, quote.MaxStandbyHourlyNusd)
	}
	return nil
}
