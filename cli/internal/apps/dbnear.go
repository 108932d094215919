package apps

import (
	"cmp"
	"slices"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/postgres"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// locateDatabase keeps a new database's copies near one gateway, since every commit waits for them.
// Without --near, it chooses the gateway.
func locateDatabase(in *frame.Invocation, d *postgres.Database) error {
	loc, lowestMs, err := readDatabaseLocation(in)
	if err != nil {
		return err
	}
	estimate, err := estimateAt(in, d, loc)
	if err != nil {
		return err
	}
	if err := app.CheckLocated(estimate, loc); err != nil {
		return err
	}
	if estimate.CheapestNusdPerHour == nil && loc.Anywhere() {
		return nil // Create waits for room, and says what is missing
	}
	if estimate.CheapestNusdPerHour == nil {
		return app.NoRoomAt(d.Name, estimate, loc)
	}
	copies := estimate.Active + estimate.Standby
	if !in.CLI.IsSet("near") && (lowestMs > 0 || distancesDiffer(estimate.Gateways)) {
		best := chooseGateway(estimate.Gateways, copies)
		if best == nil {
			in.Hint("no gateway has measured enough hosts, so the copies may be far apart")
			return nil
		}
		loc.Near, loc.WithinMs = best.Gateway, cmp.Or(lowestMs, nomad.DefaultWithinMs)
		if lowestMs > 0 { // the first estimate's figures are for the default limit
			estimate, err = estimateAt(in, d, loc)
			if err != nil {
				return err
			}
			best = app.NearnessTo(estimate, loc.Near)
		}
		if best.GetWithinMs() > loc.WithinMs {
			in.Hint("gateway %s is the best, but has fewer than %d suppliers within %d ms, so commits will be slower: the copies are up to %d ms from it", loc.Near, copies, loc.WithinMs, best.WithinMs)
			loc.WithinMs = best.WithinMs
		}
		d.SetLocation(loc)
	}
	for _, n := range estimate.Gateways {
		if n.Gateway != loc.Near || n.WithinMs != loc.WithinMs {
			continue
		}
		d.Say("round trip: " + app.DescribeNearness(estimate, loc))
		if n.Hosts <= copies {
			in.Hint("no further host within %d ms of gateway %s has room, so a lost copy would wait for one. A higher --within allows farther hosts", loc.WithinMs, loc.Near)
		}
	}
	return nil
}

// readDatabaseLocation also takes --within without --near, and then returns it as the lowest limit for the
// gateway that is still to be chosen.
func readDatabaseLocation(in *frame.Invocation) (loc nomad.Location, lowestMs uint32, err error) {
	if in.CLI.IsSet("near") || !in.CLI.IsSet("within") {
		loc, err = readLocation(in, nomad.Location{})
		return loc, 0, err
	}
	loc, err = readLocation(in, nomad.Location{Near: "any"})
	return nomad.Location{Countries: loc.Countries}, loc.WithinMs, err
}

// estimateAt gives the database a location, and estimates its job.
func estimateAt(in *frame.Invocation, d *postgres.Database, loc nomad.Location) (*joulev1.GroupEstimate, error) {
	d.SetLocation(loc)
	outline, err := d.Outline(in.CLI.Context)
	if err != nil {
		return nil, err
	}
	resp, err := frame.Call(in, frame.Client.EstimateJob, &joulev1.EstimateJobRequest{NomadJob: outline})
	if err != nil {
		return nil, err
	}
	return resp.Groups[0], nil
}

// distancesDiffer is false if no host is measured, or if the copies fit within the default limit and no
// gateway has farther hosts.
func distancesDiffer(gateways []*joulev1.Nearness) bool {
	hasFarther := func(n *joulev1.Nearness) bool { return n.WithinMs > 0 && n.FartherHosts > 0 }
	fitsNear := func(n *joulev1.Nearness) bool { return n.WithinMs == nomad.DefaultWithinMs }
	return slices.ContainsFunc(gateways, hasFarther) || len(gateways) > 0 && !slices.ContainsFunc(gateways, fitsNear)
}

// chooseGateway returns the gateway around which the copies are closest, or nil. Among equals it prefers one
// with a host to spare, and then the cheapest.
func chooseGateway(gateways []*joulev1.Nearness, copies uint32) *joulev1.Nearness {
	fitting := slices.DeleteFunc(slices.Clone(gateways), func(n *joulev1.Nearness) bool { return n.WithinMs == 0 })
	if len(fitting) == 0 {
		return nil
	}
	return slices.MinFunc(fitting, func(a, b *joulev1.Nearness) int {
		moreHosts := cmp.Compare(min(b.Hosts, copies+1), min(a.Hosts, copies+1))
		return cmp.Or(cmp.Compare(a.WithinMs, b.WithinMs), moreHosts, cmp.Compare(a.NusdPerHour, b.NusdPerHour))
	})
}
