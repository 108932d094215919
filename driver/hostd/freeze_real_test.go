package hostd

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/internal/testseed"
)

// TestRealSequences does at random what may happen to hostd and to real tasks,
// for HOSTD_TIME, one sequence after another, each by the next seed from
// HOSTD_SEED on (default: see testseed): the bills are the kernel's account.
func TestRealSequences(t *testing.T) {
	budget := 9 * time.Second
	if testing.Short() {
		budget = time.Second
	}
	budget = setting(t, "HOSTD_TIME", budget, time.ParseDuration)
	first := testseed.Get(t, "HOSTD_SEED")
	seed := first
	for began := time.Now(); seed == first || time.Since(began) < budget; seed++ {
		skipped := true
		passed := t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			sequence(t, rand.New(rand.NewPCG(seed, 0)))
			skipped = false
		})
		if !passed {
			t.Fatalf("again: HOSTD_SEED=%d HOSTD_TIME=1s go test -v -run TestRealSequences ./driver/hostd", seed)
		}
		if skipped { // the machine lacks something, so every other seed would be skipped too
			return
		}
	}
	t.Logf("%d sequences, last seed %d", seed-first, seed-1)
}

// setting is what the environment says, or else the default.
func setting[T any](t *testing.T, name string, otherwise T, parse func(string) (T, error)) T {
	s := os.Getenv(name)
	if s == "" {
		return otherwise
	}
	v, err := parse(s)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	return v
}

// step is a part of a sequence: some tasks are frozen or thawed, and hostd may be
// killed in the middle of that, of a checkpoint, or of nothing.
type step struct {
	Turn  []int         // these tasks: freeze those that run, thaw the others
	After time.Duration // comes the kill, or the next step
	Kill  bool          // -9
	Lose  bool          // the spool, before the next hostd
	Young time.Duration // at this age the next hostd is killed, too; 0: it isn't
	Clock time.Duration // how far the wall clock is off from then on
}

func draw(rnd *rand.Rand, tasks int) step {
	upTo := func(d time.Duration) time.Duration { return time.Duration(rnd.Int64N(int64(d))) }
	s := step{After: upTo(15 * time.Millisecond), Clock: upTo(2*time.Hour) - time.Hour}
	if s.Kill = rnd.IntN(3) > 0; s.Kill {
		s.Lose = rnd.IntN(3) == 0
		if rnd.IntN(3) == 0 {
			s.Young = upTo(80 * time.Millisecond)
		}
	}
	for i := range tasks {
		if rnd.IntN(2) == 0 {
			s.Turn = append(s.Turn, i)
		}
	}
	return s
}

// sequence is one host's life, kills and all, with a few tasks.
func sequence(t *testing.T, rnd *rand.Rand) {
	r := newRealRig(t)
	r.srv.Set(func(h *sessiontest.Hooks) { h.CheckpointMs = checkpointMin.Milliseconds() }) // a kill is often in one
	var tasks []*realTask
	for i, script := range []string{"while :; do :; done", "while :; do sleep 0.001; done", "while :; do :; done & sleep 600"} {
		req := r.task(i, script)
		if _, err := r.client.Start(t.Context(), req); err != nil {
			t.Fatal(err)
		}
		group, err := r.host.Group(hostapi.ContainerID(req.ID))
		if err != nil {
			t.Fatal(err)
		}
		tasks = append(tasks, &realTask{req: req, group: group})
	}
	for range 3 + rnd.IntN(6) {
		s := draw(rnd, len(tasks))
		t.Logf("%+v", s)
		r.take(s, tasks)
	}
	s := draw(rnd, 0)
	t.Logf("the tasks end: %+v", s)
	if s.Kill {
		r.kill()
	}
	for _, tk := range tasks {
		tk.end(t)
	}
	r.next(s)
	for _, tk := range tasks {
		r.wantKernel(tk)
	}
}

// take does a step with the tasks.
func (r *realRig) take(s step, tasks []*realTask) {
	if !s.Kill { // then every turn must come about
		r.await("hostd to know how its tasks are", func() bool {
			return !slices.ContainsFunc(tasks, func(tk *realTask) bool {
				st, err := r.client.Task(r.t.Context(), tk.req.ID)
				return err != nil || st.State != hostapi.StateRunning || st.Standby != tk.stands(r.t)
			})
		})
	}
	var turns sync.WaitGroup
	for _, i := range s.Turn {
		turns.Go(func() {
			if err := tasks[i].turn(r); err != nil && !s.Kill {
				r.t.Error(err)
			}
		})
	}
	time.Sleep(s.After)
	if s.Kill {
		r.kill()
	}
	turns.Wait()
	r.next(s)
}

// next has another hostd begin if the step has killed one.
func (r *realRig) next(s step) {
	r.stepClock(s.Clock)
	if s.Lose {
		r.damageSpool(r.t)
	}
	if s.Young > 0 {
		r.begin()
		time.Sleep(s.Young)
		r.kill()
	}
	if s.Kill {
		r.launch()
	}
}

// realTask is a task as it is seen past hostd.
type realTask struct {
	req   *hostapi.StartRequest
	group *cgroup.Group
	// slack is how long its freezes took: hostd counts from when the task stood
	// still, the kernel from the order.
	slack time.Duration

	// At its end: how long it had been frozen, nil if the kernel keeps no account of
	// that (before Linux 6.18), and when, if it still was.
	frozen *time.Duration
	still  int64
}

func (tk *realTask) stands(t *testing.T) bool {
	frozen, err := tk.group.Frozen()
	if err != nil {
		t.Error(err)
	}
	return frozen
}

// turn freezes a task that runs and thaws one that stands by.
func (tk *realTask) turn(r *realRig) error {
	if tk.stands(r.t) {
		_, err := r.client.Thaw(r.t.Context(), tk.req.ID, &hostapi.ThawRequest{})
		return err
	}
	began := time.Now()
	_, err := r.client.Freeze(r.t.Context(), tk.req.ID)
	tk.slack += time.Since(began)
	return err
}

// end kills the task without hostd, which may be dead.
func (tk *realTask) end(t *testing.T) {
	if tk.stands(t) {
		tk.still = machine.Mono()
	}
	tk.frozen = tk.group.FrozenFor()
	if err := tk.group.Kill(); err != nil {
		t.Error(err)
	}
}

// wantKernel checks the bill of a task by the kernel's account of it, as far as
// there is one.
func (r *realRig) wantKernel(tk *realTask) {
	r.t.Helper()
	l := r.bill(tk.req)
	wall, cpu := r.stamped(tk.req)
	want, slack := truth{whole: wall, cpu: cpu}, wall
	if tk.frozen != nil {
		want.frozen, slack = *tk.frozen, tk.slack+5*time.Millisecond // the death of a frozen task uses CPU
	}
	if tk.still != 0 {
		want.frozen += time.Duration(taskFileOf[shim.Exit](r, tk.req, shim.ExitFile).ExitMonoNs - tk.still)
	}
	wantTruth(r.t, l, want, slack)
}

// The wall clock steps forward by an hour, then back by two, while a short, a
// long and a frozen task run and the spool is lost: every bill is exact and no
// sequence is given out twice.
func TestRealClockStep(t *testing.T) {
	r := newRealRig(t)
	short, long, frozen := r.task(1, "sleep 0.3"), r.task(2, "sleep 1.5"), r.task(3, "sleep 600")
	for _, req := range []*hostapi.StartRequest{short, long, frozen} {
		if _, err := r.client.Start(t.Context(), req); err != nil {
			t.Fatal(err)
		}
	}
	if _, err := r.client.Freeze(t.Context(), frozen.ID); err != nil {
		t.Fatal(err)
	}
	for _, off := range []time.Duration{time.Hour, -time.Hour} {
		r.stepClock(off)
		r.records(frozen, len(r.records(frozen, 1).Accepted)+2)
		r.kill()
		r.damageSpool(t)
		r.launch()
		r.records(frozen, len(r.records(frozen, 1).Accepted)+2)
	}
	if _, err := r.client.Stop(t.Context(), frozen.ID, &hostapi.StopRequest{}); err != nil {
		t.Fatal(err)
	}
	for _, req := range []*hostapi.StartRequest{short, long} {
		if _, err := r.client.Wait(t.Context(), req.ID); err != nil {
			t.Fatal(err)
		}
		if rec := r.wantStamped(req); rec.Quality != 0 {
			t.Errorf("%s: quality %b", req.ID, rec.Quality)
		}
	}
	r.wantKernel(&realTask{req: frozen})
	if damaged, _ := filepath.Glob(filepath.Join(r.cfg.DataDir, spoolFile+".damaged-*")); len(damaged) != 2 {
		t.Errorf("got %q set aside, want two spools", damaged)
	}
}
