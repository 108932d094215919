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
	loc, err := readLocation(in, nomad.Location{})
	if err != nil {
		return err
	}
	d.SetLocation(loc)
	outline, err := d.Outline(in.CLI.Context)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.EstimateJob, &joulev1.EstimateJobRequest{NomadJob: outline})
	if err != nil {
		return err
	}
	estimate := resp.Groups[0]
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
	if !in.CLI.IsSet("near") && distancesDiffer(estimate.Gateways) {
		loc.Near, loc.WithinMs = chooseGateway(in, estimate.Gateways, copies)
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

// distancesDiffer is false if no host is measured, or all are near the only gateway.
func distancesDiffer(gateways []*joulev1.Nearness) bool {
	return len(gateways) > 1 || len(gateways) == 1 && gateways[0].WithinMs > 0 && (gateways[0].FartherHosts > 0 || gateways[0].WithinMs > nomad.DefaultWithinMs)
}

// chooseGateway returns the gateway around which the copies are closest. Among equals it prefers one
// with a host to spare, and then the cheapest.
func chooseGateway(in *frame.Invocation, gateways []*joulev1.Nearness, copies uint32) (name string, withinMs uint32) {
	fitting := slices.DeleteFunc(slices.Clone(gateways), func(n *joulev1.Nearness) bool { return n.WithinMs == 0 })
	if len(fitting) == 0 {
		in.Hint("no gateway has measured enough hosts, so the copies may be far apart")
		return "", 0
	}
	best := slices.MinFunc(fitting, func(a, b *joulev1.Nearness) int {
		moreHosts := cmp.Compare(min(b.Hosts, copies+1), min(a.Hosts, copies+1))
		return cmp.Or(cmp.Compare(a.WithinMs, b.WithinMs), moreHosts, cmp.Compare(a.NusdPerHour, b.NusdPerHour))
	})
	if best.WithinMs > nomad.DefaultWithinMs {
		in.Hint("no gateway has %d suppliers within %d ms, so commits will be slow: the copies are up to %d ms from gateway %s", copies, nomad.DefaultWithinMs, best.WithinMs, best.Gateway)
	}
	return best.Gateway, best.WithinMs
}
