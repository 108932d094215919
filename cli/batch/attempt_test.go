package batch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/testkit"
)

// RoundTrip serves a client in virtual time.
func (n *fakeNomad) RoundTrip(r *http.Request) (*http.Response, error) {
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	answer := httptest.NewRecorder()
	n.ServeHTTP(answer, r)
	return answer.Result(), nil
}

// runWithoutExec follows a run whose tasks can't be reached, so none of their files arrive directly.
func (n *fakeNomad) runWithoutExec(ctx context.Context, spec *Spec) error {
	if n.logs == nil {
		n.logs = map[string]string{"main.stdout.0": ""}
	}
	spec.Name = "j"
	client := testkit.Must(api.NewClient(&api.Config{Address: "http://nomad.invalid", HttpClient: &http.Client{Transport: n}}))
	_, err := (&Runner{nomad: client, out: io.Discard, err: io.Discard}).Run(ctx, spec)
	return err
}

// movedRun has a drained allocation "a", and then one "aa" that has succeeded.
func movedRun() *fakeNomad {
	exited := &api.TaskEvent{Type: api.TaskTerminated}
	drained := deadAlloc(1, "stop", &api.TaskEvent{Type: api.TaskKilling}, exited)
	drained.DesiredDescription = "alloc is being migrated"
	return &fakeNomad{allocs: [][]api.AllocationListStub{{drained}, {drained, deadAlloc(2, "run", exited)}}}
}

func TestR3_CtrlCDoesNotHideMissingFiles(t *testing.T) {
	for _, rescueErr := range []error{nil, errors.New("the region has no bucket")} {
		synctest.Test(t, func(t *testing.T) {
			ctx, interrupt := context.WithCancel(t.Context())
			defer interrupt()
			go func() {
				synctest.Wait() // the job is submitted
				interrupt()
			}()
			stopped := deadAlloc(1, "stop", &api.TaskEvent{Type: api.TaskKilling}, &api.TaskEvent{Type: api.TaskTerminated})
			n := &fakeNomad{allocs: [][]api.AllocationListStub{{stopped}}}
			rescue := func(string, string) error { return rescueErr }
			err := n.runWithoutExec(ctx, &Spec{Out: t.TempDir(), FetchRescued: rescue})
			if !errors.Is(err, context.Canceled) || strings.Contains(err.Error(), "no files were fetched") != (rescueErr != nil) {
				t.Errorf("got %q after a rescue that returned %v", err, rescueErr)
			}
		})
	}
}

func TestR3_EachAttemptsRescueIsFetched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fetched, stored []string
		local := &localdirs.Record{}
		local.OnChange = func() { stored = append(stored, local.Alloc) }
		rescue := func(_, alloc string) error {
			fetched = append(fetched, alloc)
			return nil
		}
		err := movedRun().runWithoutExec(t.Context(), &Spec{Out: t.TempDir(), FetchRescued: rescue, Local: local})
		if err != nil || !slices.Equal(fetched, []string{"a", "aa"}) || !slices.Equal(stored, fetched) {
			t.Errorf("got %v, fetched %q and stored %q; want both attempts", err, fetched, stored)
		}
	})
}

func TestR6_TheFirstCopyReplacesTheCheckpointThatWasSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		spec := &Spec{Checkpoint: t.TempDir(), Local: &localdirs.Record{}}
		testkit.WriteFile(t, spec.Checkpoint+"/step-1", "")
		_ = movedRun().runWithoutExec(t.Context(), spec) // it has no exec
		if got := spec.Local.Checkpoint; len(got) != 1 || string(got[0].Name) != "step-1" {
			t.Errorf("noted %v, want step-1", got)
		}
	})
}

func TestB4_ASignalAtARunsSuccessLeavesNoOutForTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, interrupt := context.WithCancel(t.Context())
		defer interrupt()
		spec := &Spec{Out: t.TempDir()}
		spec.Local = &localdirs.Record{Run: localdirs.NewRun("", spec.Out)}
		spec.FetchRescued = func(string, string) error {
			spec.Checkpoint = t.TempDir() // without exec, none could have been sent
			testkit.WriteFile(t, spec.Local.ArrivingOut(spec.Checkpoint), "")
			testkit.NoError(t, spec.Local.KeepOut(spec.Checkpoint))
			interrupt()
			return nil
		}
		n := &fakeNomad{allocs: [][]api.AllocationListStub{{deadAlloc(1, "run", &api.TaskEvent{Type: api.TaskTerminated})}}}
		err := n.runWithoutExec(ctx, spec)
		(&sharedDir{T: t, dir: spec.Checkpoint}).has("")
		if spec.Local.HasSavedOut(spec.Checkpoint) {
			t.Errorf("got %v, and its /out is left", err)
		}
	})
}

func TestR5_AMovedRunSucceedsWithACheckpointOnAnyRoute(t *testing.T) {
	for spec, want := range map[*Spec]string{
		{ResultDirs: []string{"out", "checkpoint"}}: "<nil>",
		{Checkpoint: "s3://lab/c"}:                  "<nil>",
		{ResultDirs: []string{"out"}}:               "more than once",
		{Stdin: true}:                               "can't be read twice",
	} {
		synctest.Test(t, func(t *testing.T) {
			n := movedRun()
			n.logs = map[string]string{"main.stdout.0": "step 1"}
			if got := fmt.Sprint(n.runWithoutExec(t.Context(), spec)); !strings.Contains(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestR3_OnlyAnAttemptThatMayHaveRunCanLackFiles(t *testing.T) {
	for _, c := range []struct{ mayHaveRun, hasFiles, fails bool }{{false, true, false}, {false, false, true}, {true, true, true}} {
		a := &attempt{follower: &follower{submission: &submission{spec: &Spec{}}, hasFiles: c.hasFiles}, mayHaveRun: c.mayHaveRun, filesErr: io.EOF}
		a.running, a.cancel = context.WithCancel(t.Context())
		if err := a.finish(); (err != nil) != c.fails {
			t.Errorf("%+v: got %v", c, err)
		}
	}
}

func TestR1_NoAttemptResumesFromACheckpointWithoutItsOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rescue := func(_, alloc string) error {
			if alloc == "a" {
				return ErrOutNotSaved
			}
			return nil
		}
		err := movedRun().runWithoutExec(t.Context(), &Spec{Out: t.TempDir(), FetchRescued: rescue})
		if failed, is := errors.AsType[*Error](err); !is || failed.Exit != exitcode.Incomplete {
			t.Errorf("got %v, want exit code %d", err, exitcode.Incomplete)
		}
	})
}

func TestR4_FetchingARescueIsNoWaitForAHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := movedRun()
		n.allocs[1][1] = deadAlloc(2, "run", &api.TaskEvent{Type: api.TaskTerminated, Message: "joule run was away (code: no_client)"})
		n.resubmitted = deadAlloc(3, "run", &api.TaskEvent{Type: api.TaskTerminated})
		n.allocs[0][0].ClientStatus = api.AllocClientStatusRunning
		rescue := func(string, string) error {
			time.Sleep(2 * outageMax)
			return nil
		}
		testkit.NoError(t, n.runWithoutExec(t.Context(), &Spec{Out: t.TempDir(), MaxWait: time.Minute, FetchRescued: rescue}))
	})
}

func TestR3_ARescueIsFetchedAfterNomadHasForgottenItsTask(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		isFetched := false
		rescue := func(string, string) error {
			isFetched = true
			return nil
		}
		f := &follower{submission: &submission{spec: &Spec{FetchRescued: rescue}}}
		a := &attempt{follower: f, mayHaveRun: true, filesErr: io.EOF}
		a.running, a.cancel = context.WithCancel(t.Context())
		if err := a.finish(); err != nil || !isFetched {
			t.Errorf("got %v, fetched: %v", err, isFetched)
		}
	})
}

func TestR6_ALinkThatCannotReturnIsNotPruned(t *testing.T) {
	dir := t.TempDir()
	testkit.WriteFile(t, dir+"/step-1", "")
	testkit.NoError(t, os.Symlink("step-1", dir+"/last"), os.Symlink("/data", dir+"/never-returns"))
	if got, want := testkit.Must(CheckpointNames(dir)), []string{"last", "step-1"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestR1_NoRunStartsFromACheckpointThatIsBeingReplaced(t *testing.T) {
	spec, source := &Spec{Checkpoint: t.TempDir()}, t.TempDir()
	testkit.WriteFile(t, source+"/step", "")
	var during error
	local := &localdirs.Record{Run: localdirs.NewRun("", t.TempDir())}
	local.OnChange = func() { during = localdirs.CheckComplete(spec.Checkpoint) }
	testkit.WriteFile(t, local.ArrivingOut(spec.Checkpoint), "")
	a := &attempt{follower: &follower{submission: &submission{spec: spec}, local: local}}
	archive := string(testkit.Must(io.ReadAll(packing(source, nil))))
	if _, err := a.storeCheckpoint(strings.NewReader(archive[:len(archive)-1]), true); err == nil || spec.prepareDirs() != nil {
		t.Errorf("a broken archive gives %v, and then %v", err, spec.prepareDirs())
	}
	testkit.Must(a.storeCheckpoint(strings.NewReader(archive), true))
	_, err := os.Stat(filepath.Join(spec.Checkpoint, localdirs.SavedOutFile))
	testkit.NoError(t, err, spec.prepareDirs())
	if during == nil {
		t.Error("a run could start during the fetch")
	}
}

func TestR1_ACopyOfOutDoesNotHoldItself(t *testing.T) {
	dir, stage := t.TempDir(), t.TempDir()
	testkit.WriteFile(t, dir+"/result", "")
	testkit.NoError(t, SaveOut(dir, dir, []string{"result"}), StageCheckpoint(dir, stage))
	if got := testkit.Must(os.ReadDir(stage + "/out")); len(got) != 1 {
		t.Errorf("got %v, want only the result", got)
	}
}

func TestARunTellsOnceOfItsIdleGPU(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := movedRun()
		n.logs = map[string]string{"main.stdout.0": ""}
		for _, a := range n.allocs[1] {
			state := a.TaskStates[taskName]
			state.Events = append(state.Events, &api.TaskEvent{Details: map[string]string{hostapi.EventCodeKey: string(hostapi.EventGPUIdle)}})
		}
		var said strings.Builder
		client := testkit.Must(api.NewClient(&api.Config{Address: "http://nomad.invalid", HttpClient: &http.Client{Transport: n}}))
		testkit.Must((&Runner{nomad: client, out: io.Discard, err: &said}).Run(t.Context(), &Spec{Name: "j"}))
		if strings.Count(said.String(), "GPU was idle") != 1 {
			t.Errorf("it says: %s", &said)
		}
	})
}
