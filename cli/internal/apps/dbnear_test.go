package apps

import (
	"flag"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

func TestADatabaseIsPinnedOnlyIfDistancesDiffer(t *testing.T) {
	type gateways = []*joulev1.Nearness
	for name, tc := range map[string]struct {
		gateways gateways
		want     bool
	}{
		"nothing measured":     {nil, false},
		"two in one rack":      {gateways{{WithinMs: 30}, {WithinMs: 30}}, false},
		"a far gateway":        {gateways{{WithinMs: 30}, {WithinMs: 150}}, false},
		"a new gateway":        {gateways{{WithinMs: 30}, {FartherHosts: 1}}, false},
		"a far host":           {gateways{{WithinMs: 30, FartherHosts: 1}}, true},
		"too few hosts nearby": {gateways{{WithinMs: 80}, {WithinMs: 150}}, true},
	} {
		if got := distancesDiffer(tc.gateways); got != tc.want {
			t.Errorf("%s: got %t", name, got)
		}
	}
}

func TestADatabaseTakesALimitWithoutAGateway(t *testing.T) {
	flags := flag.NewFlagSet("create", flag.ContinueOnError)
	for _, f := range frame.LocationFlags("") {
		if err := f.Apply(flags); err != nil {
			t.Fatal(err)
		}
	}
	if err := flags.Parse([]string{"--within", "50ms", "--country", "de"}); err != nil {
		t.Fatal(err)
	}
	loc, lowestMs, err := readDatabaseLocation(&frame.Invocation{CLI: cli.NewContext(nil, flags, nil)})
	if err != nil || lowestMs != 50 || loc != (nomad.Location{Countries: "DE"}) {
		t.Errorf("got %+v, %d, %v", loc, lowestMs, err)
	}
}
