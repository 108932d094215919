package e2e

import (
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/joulecloud/joule/tools/pooltorture"
)

var (
	faultCount = flag.Int("faults", 20, "how many faults TestTortureFailover makes")
	faultsSeed = flag.Uint64("faults-seed", 0, "which ones; 0: other ones each time")
	faultsOnly = flag.String("faults-only", "", "only faults of this `kind`, one at a time, such as \"leader killed\"")
	faultsOut  = flag.String("faults-out", "", "keep its report, record and logs in this `directory`")
)

// S1, T1, T5: terms and failover keep their promises while tasks end and hosts, networks and
// servers are broken at random, by the word of the tasks themselves.
func TestTortureFailover(t *testing.T) {
	if testing.Short() {
		t.Skip("needs a whole cluster: not with -short")
	}
	p, missing, err := programs()
	if missing != "" {
		t.Skip(missing)
	}
	if err != nil {
		t.Fatal(err)
	}
	o := pooltorture.Options{Faults: *faultCount, Seed: *faultsSeed, Only: *faultsOnly, Out: *faultsOut, Programs: p, Log: t.Output(), Beater: filepath.Join(t.TempDir(), "beater")}
	if o.Seed == 0 {
		o.Seed = uint64(time.Now().UnixNano()) % 1_000_000
	}
	if o.Out == "" {
		// Tasks of other users write there, which they may not below t.TempDir.
		if o.Out, err = os.MkdirTemp("", "joule-torture-out-"); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := os.RemoveAll(o.Out); err != nil {
				t.Error(err)
			}
		})
	}
	build := exec.CommandContext(t.Context(), "go", "build", "-o", o.Beater, "github.com/joulecloud/joule/tools/pooltorture/beater")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the tasks' program: %v\n%s", err, out)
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
