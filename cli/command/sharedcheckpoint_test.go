package command_test

import (
	"context"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/cli/batch"
	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
)

// sweep is a machine whose runs all have `--checkpoint state`. Each run's command is its name.
type sweep struct {
	*testing.T
	server *snapshotServer
	cache  string
	out    string // the flag
	given  string // a directory with the /out that the last submitted run starts with
}

func newSweep(t *testing.T) *sweep {
	s := &sweep{T: t, server: serveSnapshot(t), cache: t.TempDir(), out: "--out results"}
	s.server.isDetached, s.server.savedAt = true, time.Now().Add(time.Hour)
	return s
}

// joule calls job, which may be nil, in place of a job that fails.
func (s *sweep) joule(line string, job func(command.JobOptions)) (exit int, said string) {
	var text strings.Builder
	deps := command.Deps{Out: &text, Err: &text, CacheDir: s.cache, RunJob: func(_ context.Context, o command.JobOptions) (string, int, error) {
		if job == nil {
			return "train", 0, nil
		}
		job(o)
		return "train", 1, nil
	}}
	exit = command.Main(s.Context(), deps, slices.Concat([]string{"joule", "--addr", s.server.addr}, strings.Fields(line)))
	return exit, text.String()
}

// submit leaves the records of detached runs, and returns the names that the last one finds in /out.
func (s *sweep) submit(runs ...string) string {
	for _, run := range runs {
		exit, said := s.joule("run --checkpoint state "+s.out+" alpine "+run, func(o command.JobOptions) {
			s.given = s.TempDir()
			testkit.NoError(s, o.Local.UnpackOut("state", testkit.Must(o.Local.ChooseSavedOut("state")), s.given))
			names, _ := batch.CheckpointNames("state") // it may not exist yet
			o.Local.NoteSent("state", o.Out, names)
			o.Local.Store()
			name, _, _ := strings.Cut(o.RescueVolume, ":")
			testkit.NoError(s, os.Rename(s.cache+"/results/"+name, s.cache+"/results/run."+run+".results"))
		})
		if exit != 1 {
			s.Errorf("run %s hasn't started: %s", run, said)
		}
	}
	return strings.Join(testkit.Must(fs.Glob(os.DirFS(s.given), "*")), " ")
}

// saveAttached does what an attached run's client does at a save, with the named files in /checkpoint and /out.
func (s *sweep) saveAttached(o command.JobOptions, checkpoint, out string) {
	task := s.TempDir()
	testkit.Must(o.Local.ChooseSavedOut("state"))
	writeAt(s.T, 0, "state/"+checkpoint+" "+task+"/"+out)
	testkit.NoError(s, o.Local.NoteFetched("state", []string{checkpoint}, nil))
	testkit.NoError(s, localdirs.PackOut(o.Local.ArrivingOut("state"), task, []string{out}), o.Local.KeepOut("state"))
}

// wait fetches a new snapshot of a run, which is older than the last one. A run in capitals has failed.
func (s *sweep) wait(run string, files ...volume.Entry) (said string) {
	s.server.run = strings.ToLower(run)
	s.server.hasFailed = run != s.server.run
	s.server.rescuers = slices.Insert(s.server.rescuers, 0, 1)
	s.server.savedAt = s.server.savedAt.Add(-time.Minute)
	s.server.setFiles(files)
	exit, said := s.joule("wait train", nil)
	s.Log(said)
	if hasFailed := exit != 0; hasFailed != s.server.hasFailed {
		s.Errorf("run %s: got exit code %d", run, exit)
	}
	return said
}

func fileFrom(second int64, name string) volume.Entry {
	return volume.Entry{Name: name, Mode: 0o644, ModTime: time.Unix(second, 0).UnixNano()}
}

// waitFor fetches runs that each have their own file in both directories.
func (s *sweep) waitFor(runs string) {
	for run := range strings.FieldsSeq(runs) {
		name := strings.ToLower(run)
		s.wait(run, fileFrom(100, "checkpoint/"+name), fileFrom(100, "out/"+name))
		testkit.Must(os.Stat("state/" + name))
	}
}

func (s *sweep) startsWith(run, want string) {
	s.Helper()
	if got := s.submit(run); got != want {
		s.Errorf("run %s starts with %q in /out, want %q", run, got, want)
	}
}

func TestR3_ASweepsUnfinishedRunsResumeWithTheirOut(t *testing.T) {
	testkit.Slow(t)
	for waits, want := range map[string]string{
		"a B c": "b", "B a c": "b", "a c B": "b", "B C": "b c", "B C b": "c", "a B B": "b",
		"a b c": "", "a B c b": "", "B C B c b": "",
	} {
		t.Run(waits, func(t *testing.T) {
			s := newSweep(t)
			s.submit("a", "b", "c")
			s.waitFor(waits)
			s.startsWith("b", want)
			s.startsWith("fixed", want)
		})
	}
}

func TestR3_ARunInBetweenCostsAnUnfinishedRunNoResults(t *testing.T) {
	for name, c := range map[string]struct {
		out      string
		bWritten int64 // the second of checkpoint/b after the run in between
		want     string
	}{
		"the next run of a sweep": {"--out results", 100, "b"},
		"an evaluation":           {"--out scores", 100, "b"},
		"it has finished the run": {"--out results", 200, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSweep(t)
			s.submit("b")
			s.waitFor("B")
			s.out = c.out
			s.submit("c")
			s.wait("c", fileFrom(c.bWritten, "checkpoint/b"), fileFrom(100, "out/b"), fileFrom(200, "out/c"))
			s.out = "--out results"
			s.startsWith("other", c.want)
			s.startsWith("b", c.want)
			s.waitFor("b")
			s.startsWith("b", "")
		})
	}
}

func TestR3_AnAttachedRunsResultsOutliveItsCopyOfOut(t *testing.T) {
	s := newSweep(t)
	s.submit("c")
	s.joule("run --checkpoint state --out results alpine b", func(o command.JobOptions) {
		s.saveAttached(o, "b", "b")
		writeAt(t, 0, "results/b results/private")
		o.Local.NoteOut([]string{"b"}, nil)
		testkit.NoError(t, o.Local.UpdateSavedRun("state"))
	})
	s.waitFor("c")
	s.startsWith("b", "b")
	s.joule("run --checkpoint state --out results alpine b", func(o command.JobOptions) { s.saveAttached(o, "b", "newer") }) // it is then killed
	s.startsWith("b", "newer")
}

// Each step is a run, its --out, what it must find in /out, and the files that it leaves with their seconds.
func TestR3_WhatEachRunOfAHistoryStartsWith(t *testing.T) {
	for name, steps := range map[string][][4]string{
		"another command finishes the run": {
			{"A", "r", "", "checkpoint/1@10 out/log@10"}, {"b", "r", "log", "checkpoint/1@10 checkpoint/2@20 out/log@20"}, {"a", "r", "", ""}},
		"a detour through another --out": {
			{"A", "r", "", "checkpoint/1@10 out/1@10"}, {"A", "other", "", "checkpoint/1@10 checkpoint/2@20 out/2@20"}, {"a", "r", "1", ""}},
		"an evaluation fails": {
			{"A", "r", "", "checkpoint/1@10 out/log@10"}, {"E", "scores", "", "checkpoint/1@10 out/log@20 out/score@20"}, {"a", "r", "log", ""}},
		"two runs of a sequence fail": {
			{"A", "r", "", "checkpoint/a@10 out/a@10"}, {"B", "r", "a", "checkpoint/a@10 checkpoint/b@20 out/a@10 out/b@20"},
			{"a", "r", "a b", "checkpoint/a@30 checkpoint/b@20 out/a@30 out/b@20"}, {"b-fixed", "r", "a b", ""}},
		"a resume fails before it writes": {
			{"A", "r", "", "checkpoint/a@10 out/a@10"}, {"b", "r", "a", "checkpoint/a@10 checkpoint/b@20 out/a@10"},
			{"A", "r", "a", "checkpoint/a@10 checkpoint/b@20 out/a@10"}, {"b", "r", "a", "checkpoint/a@10 checkpoint/b@30 out/a@10"}, {"a", "r", "a", ""}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSweep(t)
			for _, step := range steps {
				s.out = "--out " + step[1]
				s.startsWith(strings.ToLower(step[0]), step[2])
				var files []volume.Entry
				for file := range strings.FieldsSeq(step[3]) {
					name, second, _ := strings.Cut(file, "@")
					files = append(files, fileFrom(testkit.Must(strconv.ParseInt(second, 10, 64)), name))
				}
				s.wait(step[0], files...)
			}
		})
	}
}

func TestR1_ARunThatDiesBeforeItsFirstCopyLeavesNoOut(t *testing.T) {
	s := newSweep(t)
	s.joule("run --checkpoint state --out results alpine b", func(o command.JobOptions) {
		writeAt(t, 0, "state/b results/torn")
		o.Local.Alloc = "first"
		testkit.NoError(t, o.Local.Checkpoint.Replace("state", []string{"b"}), o.Local.Out.Replace("results", []string{"torn"}))
	})
	s.startsWith("b", "")
}

func TestR6_AHostGetsNoLocalFileByNamingIt(t *testing.T) {
	s := newSweep(t)
	s.server.savedAt = time.Now().Add(-time.Hour)
	s.submit("b", "c")
	writeAt(t, -time.Minute, "results/.env")
	s.wait("B", fileFrom(100, "checkpoint/b"), fileFrom(100, "out/b"), fileFrom(100, "out/.env"))
	s.waitFor("c")
	s.startsWith("b", ".env b")
	if got := testkit.Must(os.ReadFile(s.given + "/.env")); len(got) > 0 { // the host's own version is empty
		t.Errorf("the next host gets the local file's %q", got)
	}
}

func TestR6_AFetchNamesTheTasksFileThatHasOneOfJoulesNames(t *testing.T) {
	for name, wantsWarning := range map[string]bool{".joule-state": true, ".joule-results": true, ".joulerc": false, ".joule": false} {
		s := newSweep(t)
		s.submit("a")
		said := s.wait("a", fileFrom(100, "checkpoint/"+name))
		if warns := strings.Contains(said, "wasn't fetched"); warns != wantsWarning {
			t.Errorf("%s: it says %q", name, said)
		}
	}
}

func TestR3_RunsWithTheirOwnOutResumeWithIt(t *testing.T) {
	s := newSweep(t)
	for _, run := range []string{"b", "c"} {
		s.out = "--out " + run
		s.submit(run)
	}
	s.waitFor("B C")
	for _, run := range []string{"b", "c"} {
		s.out = "--out " + run
		s.startsWith(run, run)
	}
}

func TestR3_NoRunOverwritesUnfinishedResultsInABucket(t *testing.T) {
	s := newSweep(t)
	s.submit("c")
	s.out = "--out s3://lab/b --bucket-secret key"
	s.joule("run --checkpoint state "+s.out+" alpine b", func(o command.JobOptions) { s.saveAttached(o, "b", "log") })
	s.waitFor("c")
	s.startsWith("b", "log")
}

func TestR3_ARunThatOnlyReadsACheckpointLeavesItsOut(t *testing.T) {
	s := serveSnapshot(t)
	testkit.NoError(t, s.fetch(t, "--out", "results"))
	(&sweep{T: t, server: s}).joule("run --checkpoint state alpine", func(o command.JobOptions) {
		o.Local.NoteSent("state", "", []string{"step"})
		testkit.NoError(t, o.FetchRescued("train", "first"))
	})
	wantResumable(t)
}

// The snapshots' files are empty.
func TestR6_AResultThatARunHasOnlyCarriedReplacesNoNewerOne(t *testing.T) {
	s := newSweep(t)
	s.submit("b")
	s.waitFor("B")
	s.submit("b", "c")
	s.wait("B", fileFrom(200, "checkpoint/b"), fileFrom(200, "out/b"))
	writeAt(t, -time.Hour, "results/b")
	s.wait("C", fileFrom(100, "checkpoint/b"), fileFrom(150, "checkpoint/c"), fileFrom(100, "out/b"))
	if got := testkit.Must(os.ReadFile("results/b")); string(got) != "x" {
		t.Errorf("the result has %q", got)
	}
	testkit.NoError(t, os.Rename("results/b", "aside")) // otherwise the runs would start with this newer file
	s.submit("b")
	if got := testkit.Must(os.Stat(s.given + "/b")).ModTime().Unix(); got != 200 {
		t.Errorf("b resumes with its result of second %d", got)
	}
	s.submit("c")
	testkit.NoError(t, os.Rename("aside", "results/b"))
	s.wait("c", fileFrom(300, "checkpoint/c"), fileFrom(100, "out/b"))
	if got := testkit.Must(os.ReadFile("results/b")); string(got) != "x" {
		t.Errorf("after c's second run, the result has %q", got)
	}
}

func TestR3_ADetachedRunStartsWithTheNewestVersionOfAResult(t *testing.T) {
	s := newSweep(t)
	s.submit("a")
	s.wait("A", fileFrom(10, "checkpoint/a"), fileFrom(10, "out/a"), fileFrom(10, "out/summary"))
	s.submit("b")
	s.wait("b", fileFrom(10, "checkpoint/a"), fileFrom(20, "checkpoint/b"), fileFrom(10, "out/a"), fileFrom(20, "out/summary"))
	s.server.onWrite = func() {
		staged := testkit.Must(filepath.Glob(os.TempDir() + "/joule-checkpoint-*/out/summary"))
		if len(staged) != 1 || testkit.Must(os.Stat(staged[0])).ModTime().Unix() != 20 {
			t.Errorf("the newer summary isn't among %q", staged)
		}
		s.given = "checked"
	}
	t.Setenv("TMPDIR", t.TempDir())
	if exit, said := s.joule("run --detach --checkpoint state --out results alpine a", nil); exit != 0 || s.given != "checked" {
		t.Errorf("got exit code %d: %s", exit, said)
	}
}

func TestR6_AResultThatAFetchHasKeptIsKeptFromLaterRunsToo(t *testing.T) {
	s := newSweep(t)
	s.submit("b")
	s.server.savedAt = time.Now().Add(-time.Hour)
	writeAt(t, -time.Minute, "results/best")
	files := []volume.Entry{fileFrom(100, "checkpoint/b"), fileFrom(100, "out/best")}
	s.wait("B", files...)
	s.submit("c")
	if got := testkit.Must(os.ReadFile(s.given + "/best")); len(got) > 0 {
		t.Errorf("a host has got %q by naming the file", got)
	}
	s.server.savedAt = time.Now().Add(time.Hour)
	s.wait("c", files...)
	if got := testkit.Must(os.ReadFile("results/best")); string(got) != "x" {
		t.Errorf("the result has %q", got)
	}
}

func TestR6_AFetchFromTheBucketWritesNoRunsRecord(t *testing.T) {
	s := newSweep(t)
	s.out = "--out ."
	s.submit("a")
	testkit.NoError(t, os.MkdirAll("state", 0o755), os.Symlink(".joule-state", "state/link"))
	dir := func(name string) volume.Entry { return volume.Entry{Name: name, Mode: fs.ModeDir | 0o755} }
	s.wait("a", dir("checkpoint/link"), fileFrom(10, "checkpoint/link/1.json"), fileFrom(10, "checkpoint/model"),
		dir("out/state"), fileFrom(10, "out/state/.joule-incomplete"), dir("out/state/.joule-state"), fileFrom(10, "out/state/.joule-state/2.json"))
	testkit.Must(os.Stat("state/model"))
	testkit.NoError(t, localdirs.CheckComplete("state"))
	if forged := testkit.Must(filepath.Glob("state/.joule-state/*.json")); len(forged) > 0 {
		t.Errorf("a host has written %q", forged)
	}
}

func TestB4_AnEmptiedCheckpointHasNoOutIfOutLiesInside(t *testing.T) {
	s := newSweep(t)
	s.out = "--out state/results"
	s.submit("a")
	s.waitFor("A")
	testkit.NoError(t, os.Remove("state/a"), os.RemoveAll("state/results"))
	s.joule("run --checkpoint state --out state/results alpine a", func(o command.JobOptions) {
		testkit.NoError(t, os.Mkdir("state/results", 0o755)) // as a run does before it is paid for
		if archives := testkit.Must(o.Local.ChooseSavedOut("state")); len(archives) > 0 {
			t.Errorf("the run starts with %q", archives)
		}
	})
}

func TestR1_WaitFinishesTheFetchOfAKilledWait(t *testing.T) {
	s := newSweep(t)
	s.server.savedAt = time.Now().Add(-time.Hour)
	s.joule("run --checkpoint state --out results alpine a", func(o command.JobOptions) {
		o.Local.Store()
		name, _, _ := strings.Cut(o.RescueVolume, ":")
		testkit.NoError(t, os.Rename(s.cache+"/results/"+name, s.cache+"/results/run.a.results"))
		writeAt(t, 0, "state/1") // a fetch sets its files' times last
		testkit.NoError(t, o.Local.Marker("state").Set())
	})
	s.wait("a", fileFrom(10, "checkpoint/1"), fileFrom(10, "checkpoint/2"))
	wantFiles(t, "state/1 state/2")
}

func TestR1_FetchesIntoACheckpointTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shared, began := localdirs.Share(t.TempDir()), time.Now()
		fetch := func() {
			defer testkit.Must(shared.TakeTurn(t.Context(), t.Errorf))()
			time.Sleep(time.Second)
		}
		var both sync.WaitGroup
		for range 2 {
			both.Go(fetch)
		}
		both.Wait()
		if took := time.Since(began); took < 2*time.Second {
			t.Errorf("they took only %v", took)
		}
	})
}

func TestR6_AFileThatARunHasOnlyCarriedReplacesNoNewerOne(t *testing.T) {
	s := newSweep(t)
	s.submit("a", "b")
	s.waitFor("a b")
	s.submit("c", "d")
	s.wait("c", fileFrom(200, "checkpoint/a"), fileFrom(100, "checkpoint/b"))
	for _, attempt := range []string{"D", "d"} {
		s.wait(attempt, fileFrom(100, "checkpoint/a"), fileFrom(200, "checkpoint/b"))
		for _, name := range []string{"state/a", "state/b"} {
			if got := testkit.Must(os.Stat(name)).ModTime().Unix(); got != 200 {
				t.Errorf("after %s, %s is from second %d", attempt, name, got)
			}
		}
	}
}

func TestR1_NoRunIsRefusedForSharingItsCheckpoint(t *testing.T) {
	const withOut, withoutOut = "run --checkpoint link/state --out results alpine", "run --checkpoint state alpine"
	for _, c := range [][2]string{{withOut, withOut}, {withOut, withoutOut}, {withoutOut, withOut}, {withOut, "wait train"}, {withoutOut, withoutOut}} {
		s := newSweep(t)
		s.submit("1")
		testkit.NoError(t, os.Symlink(".", "link"))
		during := -1
		s.joule(c[0], func(command.JobOptions) { during, _ = s.joule(c[1], nil) })
		after, said := s.joule(c[1], nil)
		if during != 0 || after != 0 {
			t.Errorf("%q: got exit code %d, and afterwards %d: %s", c, during, after, said)
		}
	}
}

func TestR6_AnEvaluationLeavesANewerCheckpointAlone(t *testing.T) {
	s := newSweep(t)
	s.submit("a")
	s.wait("a", fileFrom(10, "checkpoint/1"))
	s.submit("a", "e")
	s.wait("a", fileFrom(20, "checkpoint/2"))
	s.wait("e", fileFrom(10, "checkpoint/1"), fileFrom(30, "out/score"))
	wantFiles(t, "results/score state/2")
	s.joule("run --checkpoint state --out results alpine a", func(command.JobOptions) {
		if exit, said := s.joule("wait train", nil); exit != 0 {
			t.Errorf("beside an attached run: got exit code %d: %s", exit, said)
		}
	})
}
