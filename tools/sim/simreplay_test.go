//go:build simreplay

//go:debug randseednop=0

package sim

import (
	"cmp"
	"fmt"
	"math/rand"
	"os"
	"os/exec"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
)

// This file needs the runtime that tools/simreplay builds.

func init() {
	replayable = true
	seedRuntime = func(seed uint64) (undo func()) {
		runtime.GC()
		procs := runtime.GOMAXPROCS(1)
		gc := debug.SetGCPercent(-1)
		rand.Seed(int64(seed)) //nolint:staticcheck // hashicorp/raft draws its timeouts from this source
		runtime.SimSeed(seed | 1<<63)
		return func() {
			runtime.SimSeed(0)
			runtime.GOMAXPROCS(procs)
			debug.SetGCPercent(gc)
		}
	}
}

// Each seed runs here after other seeds, and alone in a new process.
func TestTheSameSeedRepeatsInAnotherProcess(t *testing.T) {
	first := firstSeed(t)
	if os.Getenv("SIM_CHILD") != "" {
		fmt.Println(run(t, first))
		return
	}
	seeds, err := strconv.ParseUint(cmp.Or(os.Getenv("SIM_REPEATS"), "8"), 10, 64)
	if err != nil {
		t.Fatalf("SIM_REPEATS: %v", err)
	}
	for seed := first; seed < first+seeds; seed++ {
		here := fmt.Sprintln(run(t, seed))
		child := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		child.Env = append(os.Environ(), "SIM_CHILD=1", fmt.Sprint("SIM_SEED=", seed))
		there, err := child.CombinedOutput()
		if err != nil || !strings.Contains(string(there), here) {
			t.Errorf("seed %d gave\n%sand in another process (%v)\n%s", seed, here, err, there)
		}
	}
}
