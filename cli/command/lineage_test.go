package command_test

import (
	"io/fs"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
)

const bucketOut = "--out s3://lab/a --bucket-secret key"

// startsEmpty checks that a run isn't refused, and gets no /out.
func (s *sweep) startsEmpty(run string) {
	s.Helper()
	exit, said := s.joule("run --checkpoint state "+s.out+" alpine "+run, nil)
	if exit != 0 {
		s.Errorf("got exit code %d: %s", exit, said)
	}
	s.startsWith(run, "")
}

func TestR3_ACopyOfOutThatTheUserHasRemovedStaysAway(t *testing.T) {
	for _, out := range []string{"--out results", bucketOut} {
		s := newSweep(t)
		s.out = out
		s.submit("a")
		s.waitFor("A")
		testkit.NoError(t, os.Remove("state/.joule-out.tar.gz"))
		s.startsEmpty("a")
	}
}

func TestR3_ARunWithAnotherOutNeitherGetsNorDropsASavedOut(t *testing.T) {
	s := newSweep(t)
	s.submit("a")
	s.wait("A", fileFrom(10, "checkpoint/1"), fileFrom(10, "out/log"))
	s.out = "--out other"
	s.startsWith("a", "")
	if _, said := s.joule("run --detach --checkpoint state --out other alpine a", nil); !strings.Contains(said, `/results")`) {
		t.Errorf("it doesn't name the unfinished run's --out: %s", said)
	}
	s.server.savedAt = s.server.savedAt.Add(time.Hour)
	s.wait("a", fileFrom(10, "checkpoint/1"), fileFrom(20, "checkpoint/2"), fileFrom(20, "out/log"))
	s.out = "--out results"
	s.startsWith("a", "log")
}

func TestB4_AnotherCommandFinishesARunWithABucket(t *testing.T) {
	s := newSweep(t)
	s.out = bucketOut
	const run = "run --checkpoint state " + bucketOut + " alpine a"
	s.joule(run, func(o command.JobOptions) { s.saveAttached(o, "1", "log") })
	s.submit("fixed")
	first := fileFrom(0, "checkpoint/1")
	first.ModTime = testkit.Must(os.Stat("state/1")).ModTime().UnixNano()
	s.wait("fixed", first, fileFrom(20, "checkpoint/2"))
	s.startsEmpty("a")
}

func TestR6_AFileThatARunHasDeletedStaysDeleted(t *testing.T) {
	for _, isEmptied := range []bool{false, true} {
		s := newSweep(t)
		dir, old := fileFrom(10, "checkpoint/a1"), fileFrom(10, "checkpoint/a1/weights")
		dir.Mode = os.ModeDir | 0o755
		s.submit("a")
		s.wait("a", dir, old)
		s.submit("a", "b")
		s.wait("a", fileFrom(20, "checkpoint/a2"))
		if isEmptied {
			testkit.NoError(t, os.RemoveAll("state"))
		}
		s.wait("b", dir, old, fileFrom(20, "checkpoint/b"))
		testkit.Must(os.Stat("state/b"))
		for _, name := range []string{"state/a1", "state/a1/weights"} {
			if _, err := os.Stat(name); (err == nil) != isEmptied {
				t.Errorf("emptied: %v; %s: got error %v", isEmptied, name, err)
			}
		}
	}
}

func TestR3_AnEvaluationKeepsAKilledClientsOut(t *testing.T) {
	s := newSweep(t)
	s.submit("a")
	s.wait("a", fileFrom(10, "checkpoint/1"))
	s.out = "--out scores"
	s.submit("e")
	s.joule("run --checkpoint state --out results alpine a", func(o command.JobOptions) { s.saveAttached(o, "2", "log") }) // it is then killed
	s.joule("run --checkpoint state --out scores alpine e", func(o command.JobOptions) {
		s.saveAttached(o, "best", "score")
		testkit.NoError(t, o.Local.DropOut("state"))
	})
	s.wait("e", fileFrom(10, "checkpoint/1"), fileFrom(20, "out/score"))
	testkit.Must(os.Stat("scores/score"))
	s.out = "--out results"
	s.startsWith("a", "log")
}

func TestB4_AResumedRunSucceedsAfterTheUserHasEditedItsCheckpoint(t *testing.T) {
	s := newSweep(t)
	config, weights := fileFrom(5, "checkpoint/config"), fileFrom(10, "checkpoint/weights")
	s.submit("a")
	s.wait("A", config, weights, fileFrom(10, "out/log"))
	s.submit("a")
	writeAt(t, 0, "state/config")
	s.server.savedAt = s.server.savedAt.Add(time.Hour)
	s.wait("a", config, weights, fileFrom(20, "out/log"))
	s.startsEmpty("next")
}

func TestR3_ARunKeepsItsNoteIfItsHostsClockIsBehind(t *testing.T) {
	s := newSweep(t)
	s.submit("a")
	s.wait("A", fileFrom(200, "checkpoint/a"), fileFrom(200, "out/a"))
	s.submit("a", "b")
	s.server.savedAt = s.server.savedAt.Add(time.Hour)
	s.waitFor("A b")
	s.startsWith("a", "a")
}

func TestR3_AConcurrentRunWithTheSameResultFinishesNoOther(t *testing.T) {
	s := newSweep(t)
	s.submit("a", "b")
	s.wait("A", fileFrom(10, "checkpoint/a"), fileFrom(10, "out/a"), fileFrom(15, "out/status"))
	s.wait("b", fileFrom(20, "checkpoint/b"), fileFrom(20, "out/status"))
	s.startsWith("a", "a status")
}

func TestR6_ALinkThatARunHasOnlyCarriedReplacesNoNewerOne(t *testing.T) {
	last := func(target string) volume.Entry {
		return volume.Entry{Name: "checkpoint/last", Mode: os.ModeSymlink, Link: "/checkpoint/" + target}
	}
	s := newSweep(t)
	s.submit("a")
	s.wait("a", fileFrom(10, "checkpoint/1"), last("1"))
	s.submit("a", "e")
	s.wait("a", fileFrom(10, "checkpoint/1"), fileFrom(20, "checkpoint/2"), last("2"))
	s.wait("e", fileFrom(10, "checkpoint/1"), fileFrom(20, "checkpoint/score"), last("1"))
	testkit.Must(os.Stat("state/score"))
	if got := testkit.Must(os.Readlink("state/last")); got != "2" {
		t.Errorf("the link leads to %s, want 2", got)
	}
}

func TestR6_ARescueUndoesNoOtherRunsChanges(t *testing.T) {
	s := newSweep(t)
	s.submit("a")
	s.wait("a", fileFrom(10, "checkpoint/weights"))
	s.server.setFiles([]volume.Entry{fileFrom(10, "checkpoint/weights"), fileFrom(20, "checkpoint/best")})
	s.joule("run --checkpoint state alpine e", func(o command.JobOptions) {
		o.Local.NoteSent("state", "", []string{"weights"})
		testkit.WriteFile(t, "state/weights", "newer")
		testkit.WriteFile(t, "state/.joule-out.tar.gz", "the training's")
		testkit.NoError(t, o.FetchRescued("train", "first"))
	})
	wantFiles(t, "state/.joule-out.tar.gz state/best state/weights")
	if got := testkit.Must(os.ReadFile("state/weights")); string(got) != "newer" {
		t.Errorf("got the weights %q, want the newer ones", got)
	}
}

func TestR6_AFileThatChangesDuringAPutReplacesNoNewerOne(t *testing.T) {
	s := newSweep(t)
	writeAt(t, -time.Hour, "state/weights")
	sent := fileFrom(20, "checkpoint/weights")
	s.server.setFiles([]volume.Entry{sent})
	s.server.onWrite = func() { testkit.NoError(t, os.Chtimes("state/weights", time.Time{}, time.Unix(0, sent.ModTime))) }
	_, said := s.joule("run --detach --checkpoint state --out results alpine e", func(o command.JobOptions) {
		testkit.NoError(t, os.Rename(s.cache+"/results/"+o.Mounts[0].Name, s.cache+"/results/run.e.results"))
	})
	if !strings.Contains(said, "two saves") {
		t.Errorf("it doesn't warn: %s", said)
	}
	testkit.WriteFile(t, "state/weights", "final")
	s.wait("e", sent, fileFrom(40, "checkpoint/score"))
	wantFiles(t, "state/score state/weights")
	if got := testkit.Must(os.ReadFile("state/weights")); string(got) != "final" {
		t.Errorf("got the weights %q, want the final ones", got)
	}
}

func TestR6_AFileThatIsPrunedDuringAPutMakesNoReaderAWriter(t *testing.T) {
	s := newSweep(t)
	writeAt(t, 0, "state/old")
	s.server.setFiles(nil)
	s.server.onWrite = func() { testkit.NoError(t, os.Remove("state/old")) }
	s.joule("run --detach --checkpoint state --out results alpine e", func(o command.JobOptions) {
		testkit.NoError(t, os.Rename(s.cache+"/results/"+o.Mounts[0].Name, s.cache+"/results/run.1.results"))
	})
	if exit, said := s.joule("wait train", nil); exit != 0 || strings.Contains(said, "wasn't fetched") {
		t.Errorf("got exit code %d: %s", exit, said)
	}
}

func TestR1_ADetachedRunStartsFromOneSave(t *testing.T) {
	s := newSweep(t)
	writeAt(t, -time.Hour, "state/old state/weights")
	s.server.onWrite = func() {
		defer testkit.Must(localdirs.Share("state").TakeTurn(t.Context(), func(string, ...any) { panic("the put keeps its turn") }))()
		writeAt(t, 0, "state/new")
		testkit.NoError(t, os.Remove("state/old"), os.Rename("state/new", "state/weights"))
	}
	if exit, said := s.joule("run --detach --checkpoint state alpine e", nil); exit != 0 || strings.Contains(said, "two saves") {
		t.Errorf("got exit code %d: %s", exit, said)
	}
	wantFiles(t, "state/weights")
}

func TestR3_AnUnfinishedRunResumesAfterAnEvaluationAndAMove(t *testing.T) {
	for story, c := range map[string]struct{ move, out, want string }{
		"the project":                         {"mkdir new; mv state results new", "results", "a"},
		"to another disk":                     {"mkdir new; cp -a state results new; rm -r state results", "results", "a"},
		"the checkpoint":                      {"mkdir new; mv state new", "../results", "a"},
		"the results":                         {"mkdir new; ln -s ../state new; mv results new/renamed", "renamed", ""},
		"a copy of it all":                    {"mkdir new; cp -a state results new", "results", "a"},
		"a copy with new times, and no links": {"mkdir new; cp -rL state results new", "results", "a"},
	} {
		t.Run(story, func(t *testing.T) {
			s := newSweep(t)
			s.submit("a")
			s.waitFor("A")
			s.out = "--out scores"
			s.submit("e")
			s.wait("e", fileFrom(100, "checkpoint/a"), fileFrom(100, "out/a"), fileFrom(200, "out/score"))
			testkit.NoError(t, exec.CommandContext(t.Context(), "sh", "-ec", c.move).Run())
			t.Chdir("new")
			s.out = "--out " + c.out
			s.startsWith("a", c.want)
			s.waitFor("a")
			s.startsWith("a", "")
		})
	}
}

func TestR3_EvaluationsAfterAMoveCostARunNoResults(t *testing.T) {
	for _, before := range []int{0, 1} {
		s := newSweep(t)
		s.out = "--out train/results"
		s.submit("a")
		s.waitFor("A")
		s.out = "--out eval/results"
		evaluate := func() {
			s.submit("e")
			s.server.savedAt = s.server.savedAt.Add(time.Hour)
			s.wait("e", fileFrom(100, "checkpoint/a"), fileFrom(100, "out/a"), fileFrom(200, "out/score"))
		}
		for range before {
			evaluate()
		}
		moved := t.TempDir() + "/moved"
		testkit.NoError(t, os.Rename(testkit.Must(os.Getwd()), moved))
		t.Chdir(moved)
		evaluate()
		s.out = "--out train/results"
		s.startsWith("a-fixed", "a")
	}
}

func TestR6_ARunThatEmptiesItsCheckpointRemovesNoEarlierResults(t *testing.T) {
	for _, outs := range [][2]string{{"state", "state"}, {"state/a", "state/b"}, {"state", "to"}} {
		s := newSweep(t)
		s.out = "--out " + outs[0]
		model := strings.Replace(outs[0], "state", "checkpoint", 1) + "/model"
		files := []volume.Entry{{Name: "checkpoint/a", Mode: fs.ModeDir | 0o755}, fileFrom(100, "checkpoint/step"), fileFrom(100, model)}
		s.submit("a")
		s.wait("a", files...)
		s.submit("b")
		s.wait("b", append(files, fileFrom(200, "out/model"))...)
		s.out = "--out " + outs[1]
		s.submit("c")
		s.wait("c", fileFrom(300, "out/other"))
		wantFiles(t, "state/.joule-results "+outs[0]+"/model "+outs[1]+"/other")
	}
}

func TestR3_ACheckpointWhoseFilesAreAllResultsKeepsItsOut(t *testing.T) {
	flat := newSweep(t)
	flat.out = "--out state"
	flat.submit("a")
	flat.wait("A", fileFrom(100, "checkpoint/model"), fileFrom(100, "out/model"), fileFrom(100, "out/log"))
	flat.startsWith("a", "log model")

	dir := func(name string) volume.Entry { return volume.Entry{Name: name, Mode: fs.ModeDir | 0o755} }
	for _, out := range []string{"state", "./state/", "link"} {
		s := newSweep(t)
		testkit.NoError(t, os.Mkdir("state", 0o755), os.Symlink("state", "link"))
		s.out = "--out " + out
		s.submit("a")
		s.wait("A", dir("checkpoint/d"), dir("out/d"), fileFrom(100, "checkpoint/d/model"), fileFrom(100, "out/d/model"), fileFrom(100, "out/log"))
		s.startsWith("a", "d log")
		s.out = "--out scores"
		s.submit("e")
		s.server.savedAt = s.server.savedAt.Add(time.Hour)
		s.wait("e", dir("checkpoint/d"), fileFrom(100, "checkpoint/d/model"), fileFrom(100, "checkpoint/log"), fileFrom(200, "out/score"))
		s.out = "--out " + out
		s.startsWith("a", "d log")
	}
}

func TestR6_DetachedRunsPruneACheckpointThatIsAlsoOut(t *testing.T) {
	for _, existing := range []string{".", "state", "state/empty"} {
		s := newSweep(t)
		testkit.NoError(t, os.MkdirAll(existing, 0o755))
		s.out = "--out state"
		for i, run := range []string{"A", "b"} {
			name := strings.ToLower(run)
			_, said := s.joule("run --detach --checkpoint state --out state alpine "+name, func(o command.JobOptions) {
				testkit.NoError(t, os.Rename(s.cache+"/results/"+o.Mounts[0].Name, s.cache+"/results/run."+name+".results"))
			})
			if !strings.Contains(said, "the same directory") {
				t.Errorf("it doesn't warn: %s", said)
			}
			s.wait(run, fileFrom(int64(100+i), "checkpoint/"+name), fileFrom(100, "out/r"))
		}
		wantFiles(t, "state/.joule-results state/b state/r")
		s.startsWith("c", "")
	}
}
