package e2e

import (
	"flag"
	"os"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/tools/pooltorture"
)

var (
	faultCount = flag.Int("faults", 20, "how many faults TestTortureFailover makes")
	faultsSeed = flag.Int64("faults-seed", -1, "which ones; 0: other ones each time; -1: JOULE_TEST_SEED")

	faultsDatabase = flag.Bool("faults-database", false, "run PostgreSQL beside the pools")
	faultsOut      = flag.String("faults-out", "", "keep its report, record and logs in this `directory`")
)

// S1, T1, T5: terms and failover keep their promises while tasks end and hosts, networks and
// servers are broken at random, by the word of the tasks themselves.
func TestTortureFailover(t *testing.T) {
	p := programsOrSkip(t)
	o := pooltorture.Options{Faults: *faultCount, Seed: uint64(*faultsSeed), Database: *faultsDatabase, Out: *faultsOut, Programs: p, Log: t.Output(), Beater: testProgram(t, "beater")}
	if *faultsSeed < 0 {
		o.Seed = testseed.Get(t)
	}
	if *faultsSeed == 0 {
		o.Seed = uint64(time.Now().UnixNano()) % 1_000_000
	}
	if o.Out == "" {
		// Tasks of other users write there, which they may not below t.TempDir.
		var err error
		if o.Out, err = os.MkdirTemp("", "joule-torture-out-"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := os.RemoveAll(o.Out); err != nil {
				t.Error(err)
			}
		})
	}
	t.Logf("SEED=%d", o.Seed)
	report, err := pooltorture.Run(t.Context(), o)
	if err != nil {
		t.Error(err)
	}
	if report != nil && len(report.Findings) > 0 {
		t.Errorf("%d promises were not kept; again: make torture-failover N=%d SEED=%d", len(report.Findings), o.Faults, o.Seed)
	}
}
