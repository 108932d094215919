package app

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/refusal"
)

// NearnessTo returns the estimate's figures for a gateway, or nil if it has measured no host with room.
func NearnessTo(estimate *joulev1.GroupEstimate, gateway string) *joulev1.Nearness {
	for _, n := range estimate.Gateways {
		if n.Gateway == gateway {
			return n
		}
	}
	return nil
}

// DescribeNearness says how near its gateway a group would run and what that costs; "" if it finds no room there.
func DescribeNearness(estimate *joulev1.GroupEstimate, loc nomad.Location) string {
	n := NearnessTo(estimate, loc.Near)
	if n == nil || n.WithinMs != loc.WithinMs {
		return ""
	}
	return fmt.Sprintf("up to %d ms to gateway %s, for %s USD an hour when busy; anywhere, %s",
		n.RoundTripMs, n.Gateway, render.Hourly(n.NusdPerHour), render.Hourly(n.AnywhereNusdPerHour))
}

// CheckLocated refuses a location that the servers would ignore.
func CheckLocated(estimate *joulev1.GroupEstimate, loc nomad.Location) error {
	if loc.Anywhere() || estimate.Located {
		return nil
	}
	return failure(refusal.ExitUnavailable, "nothing was changed: the operator must upgrade the settlement servers before --near and --country work")
}

// NoRoomAt returns the error for a group that finds no room in its location, with what would help.
func NoRoomAt(name string, estimate *joulev1.GroupEstimate, loc nomad.Location) error {
	hint := "`joule market` shows the gateways and their hosts"
	if n := NearnessTo(estimate, loc.Near); n.GetWithinMs() > loc.WithinMs {
		hint = fmt.Sprintf("--within %dms would find room; %s", n.WithinMs, hint)
	}
	why := cmp.Or(strings.Join(estimate.RuledOut, "; "), "too few hosts take work")
	return hinted(refusal.ExitUnavailable, hint, "nothing was changed, since there is no room for %s where it must run: %s", name, why)
}

// checkLocation refuses a plan whose location can't be kept.
func (d *Deployment) checkLocation(ctx context.Context, plan *Plan, loc nomad.Location) error {
	if loc.Anywhere() {
		return nil
	}
	resp, err := ask(ctx, d, settlement.EstimateJob, &joulev1.EstimateJobRequest{NomadJob: plan.Outline()})
	if err != nil {
		return err
	}
	estimate := resp.Groups[0]
	if err := CheckLocated(estimate, loc); err != nil {
		return err
	}
	noHost := plan.job.IsPeriodic() && estimate.Hosts == 0 // a cron job's plan places nothing
	if noHost || plan.NoRoom != "" && estimate.CheapestNusdPerHour == nil {
		return NoRoomAt(d.Name, estimate, loc)
	}
	return nil
}
