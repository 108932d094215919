package batch

import (
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/testkit"
)

// attachedRun is a command with a shared checkpoint and an --out, and its task.
type attachedRun struct {
	*attempt
	task, local *sharedDir
}

func (s *sharedDir) run(command, out string) attachedRun {
	a, task := s.attach(out, func() {})
	a.local.Run.Command, a.alloc = command, a.local.Run.ID
	testkit.NoError(s, a.spec.prepareDirs(), a.start(s.Context()))
	return attachedRun{a, task, s}
}

// save edits the task's root, and stores /checkpoint and /out as the client does with the init's answer.
func (r attachedRun) save(edits string) { testkit.NoError(r.local, r.trySave(edits)) }

func (r attachedRun) trySave(edits string) error {
	r.task.now = r.local.now
	r.task.edit(r.task.dir, edits)
	r.local.now = r.task.now
	arriving := r.attempt.local.ArrivingOut(r.local.dir)
	testkit.NoError(r.local, localdirs.WriteArchive(arriving, packing(r.task.dir+"/out", nil)))
	_, err := r.storeCheckpoint(packing(r.task.dir+"/checkpoint", nil), true)
	return err
}

func (r attachedRun) fail(edits string) {
	r.save(edits)
	testkit.Must(r.fetchOut(r.local.Context()))
}

func (r attachedRun) succeed(edits string) {
	r.fail(edits)
	testkit.NoError(r.local, r.dropSavedOut())
}

func (r attachedRun) hasOut(want string) {
	r.local.Helper()
	testkit.NoError(r.local, os.MkdirAll(r.task.dir+"/out", 0o755))
	(&sharedDir{T: r.local.T, dir: r.task.dir + "/out"}).has(want)
}

func TestR3_EvaluationsBesideATrainingHaveTheirOwnOut(t *testing.T) {
	s, results := newSharedDir(t, "w=0"), t.TempDir()
	s.run("train", results).save("checkpoint/w=1 out/log=1") // its client is then killed
	var evaluations []attachedRun
	for range 3 {
		evaluations = append(evaluations, s.run("evaluate", t.TempDir()))
	}
	for _, evaluation := range evaluations {
		evaluation.succeed("out/score=9")
		(&sharedDir{T: t, dir: evaluation.spec.Out}).has("score=9")
	}
	resumed := s.run("train", results)
	resumed.hasOut("log=1")
	resumed.succeed("checkpoint/w=2 out/log=12")
	s.run("train", results).hasOut("")
	s.has("w=2")
}

func TestR3_AttachedRunsWithOneOutKeepEachOthersResults(t *testing.T) {
	s, results := newSharedDir(t, "base=0"), newSharedDir(t, "")
	a, b := s.run("a", results.dir), s.run("b", results.dir)
	a.fail("checkpoint/a=1 out/a=1")
	b.fail("checkpoint/b=1 out/b=1")

	s.run("b", results.dir).fail("checkpoint/b=2 out/b=12") // it carries a's log
	a = s.run("a, fixed", results.dir)
	a.hasOut("a=1 b=12")
	b = s.run("b", results.dir)
	a.succeed("checkpoint/a=2 out/a=12")
	b.succeed("checkpoint/b=3 out/b=123")
	results.has("a=12 b=123")
	if !strings.Contains(b.lastStatus, `newer than the run's (1, such as "a")`) {
		t.Errorf("it says %q", b.lastStatus)
	}
	s.run("c", results.dir).hasOut("")
}

func TestR3_ARunThatSucceedsCostsAnUnfinishedRunNoResults(t *testing.T) {
	for name, c := range map[string]struct {
		isKilled           bool
		first, other, want string
	}{
		"both write latest":    {false, "checkpoint/a=1 out/a=1 checkpoint/latest=a", "checkpoint/b=1 out/b=1 checkpoint/latest=b", "a=1"},
		"both write a summary": {false, "checkpoint/a=1 out/a=1 out/summary=a", "checkpoint/b=1 out/summary=ab", "a=1 summary=ab"},
		"in a directory":       {false, "checkpoint/a=1 out/d/a=1 out/d/summary=a", "checkpoint/b=1 out/d/summary=ab", "d d/a=1 d/summary=ab"},
		"both move a link":     {false, "checkpoint/a=1 out/a=1 out/latest>a", "checkpoint/b=1 out/latest>b", "a=1 latest>b"},
		"it only writes /out":  {true, "out/a=1", "out/b=1", "a=1"},
		"the client is killed": {true, "checkpoint/a=1 out/summary=a", "checkpoint/b=1 out/summary=ab", "summary=ab"},
	} {
		t.Run(name, func(t *testing.T) {
			s, results := newSharedDir(t, "base=0"), t.TempDir()
			if first := s.run("a", results); c.isKilled {
				first.save(c.first)
			} else {
				first.fail(c.first)
			}
			s.run("b", results).succeed(c.other)
			s.run("a, fixed", results).hasOut(c.want)
		})
	}
}

func TestR3_AKilledRunsOutUndoesNoResultOfARunBesideIt(t *testing.T) {
	s, results := newSharedDir(t, "base=0"), newSharedDir(t, "")
	killed, other := s.run("a", results.dir), s.run("b", results.dir)
	killed.save("checkpoint/a=1 out/best=old")
	other.succeed("checkpoint/b=1 out/best=new")
	s.run("c", results.dir).succeed("checkpoint/c=1 out/c=1")
	results.has("best=new c=1")
}

func TestR3_ACopyWithNewTimesFinishesNoRun(t *testing.T) {
	project := newSharedDir(t, "model/base=0")
	s := &sharedDir{T: t, dir: project.dir + "/model", now: project.now}
	s.run("a", project.dir+"/results").fail("checkpoint/a=1 out/a=1")
	copied := t.TempDir() + "/project"
	testkit.NoError(t, exec.CommandContext(t.Context(), "cp", "-r", project.dir, copied).Run())
	s = &sharedDir{T: t, dir: copied + "/model", now: time.Now()}
	s.run("b", copied+"/results").succeed("checkpoint/b=1 out/b=1")
	s.run("a", copied+"/results").hasOut("a=1")
}

// copyProject copies a project with cp, which gives all files new times. It returns the copy's checkpoint and --out.
func copyProject(project *sharedDir, flags string) (model, results *sharedDir) {
	copied := project.TempDir() + "/project"
	testkit.NoError(project, exec.CommandContext(project.Context(), "cp", flags, project.dir, copied).Run())
	now := time.Now()
	return &sharedDir{T: project.T, dir: copied + "/model", now: now}, &sharedDir{T: project.T, dir: copied + "/results", now: now}
}

func TestR3_ACopyWithNewTimesMakesNoOldResultNewer(t *testing.T) {
	for name, c := range map[string]struct{ between, editOfCopy, want string }{
		"a result of the first attempt":  {want: "best=new d d/log=12"},
		"a result that was edited since": {editOfCopy: "best=own", want: "best=own d d/log=12"},
		"a result of another run":        {between: "checkpoint/b=1 out/best=mid", want: "best=new d d/log=12"},
	} {
		t.Run(name, func(t *testing.T) {
			project := newSharedDir(t, "model/base=0")
			s := &sharedDir{T: t, dir: project.dir + "/model", now: project.now}
			first := s.run("a", project.dir+"/results")
			first.fail("checkpoint/a=1 out/best=old out/d/log=1")
			if c.between != "" {
				s.run("b", project.dir+"/results").succeed(c.between)
				testkit.Must(first.fetchOut(t.Context())) // it keeps the newer file
			}
			s.run("a", project.dir+"/results").save("checkpoint/a=2 out/best=new out/d/log=12") // its client is then killed
			model, results := copyProject(project, "-r")
			results.edit(results.dir, c.editOfCopy)
			model.now = results.now
			resumed := model.run("a", results.dir)
			resumed.hasOut("best=new d d/log=12")
			resumed.succeed("checkpoint/a=3")
			results.has(c.want)
		})
	}
}

func TestR3_ACopyThatFollowsLinksGivesNoRunAnotherOut(t *testing.T) {
	project := newSharedDir(t, "model/base=0")
	s := &sharedDir{T: t, dir: project.dir + "/model", now: project.now}
	s.run("train", project.dir+"/results").fail("checkpoint/w=1 out/log=1")
	model, results := copyProject(project, "-rL")
	model.run("evaluate", t.TempDir()).hasOut("")
	model.run("train", results.dir).hasOut("log=1")
}

func TestR3_TheLaterRunDecidesWhetherANameIsADirectory(t *testing.T) {
	for _, c := range [][3]string{{"out/x/1=1", "out/x=2", "x=2"}, {"out/x=1", "out/x/2=2", "x x/2=2"}} {
		s, results := newSharedDir(t, "base=0"), t.TempDir()
		a, b := s.run("a", results), s.run("b", results)
		a.save("checkpoint/a=1 " + c[0])
		testkit.NoError(t, os.Chtimes(s.dir+"/"+localdirs.SavedOutFile, s.now, s.now))
		b.save("checkpoint/b=1 " + c[1])
		s.run("c", results).hasOut(c[2])
	}
}

func TestR3_OnlyAbandonedArchivesAreRemoved(t *testing.T) {
	s, results := newSharedDir(t, "w=0"), t.TempDir()
	killed, living := s.run("a", results), s.run("a", results)
	living.save("checkpoint/w=1 out/log=1")
	abandoned, arriving := killed.attempt.local.ArrivingOut(s.dir), living.attempt.local.ArrivingOut(s.dir)
	testkit.WriteFile(t, abandoned, "half")
	testkit.WriteFile(t, arriving, "half")
	testkit.NoError(t, os.Chtimes(abandoned, s.now, s.now))
	s.run("a", results).succeed("checkpoint/w=2")
	testkit.Must(os.Stat(arriving))
	if _, err := os.Stat(abandoned); err == nil {
		t.Error("the killed client's archive stays")
	}
}

func TestR6_AHostCannotForgeARunsRecord(t *testing.T) {
	const record, oldCopy = localdirs.StateDir + "/forged.json", localdirs.SavedOutFile
	for name, c := range map[string]struct{ first, second, forged string }{
		"a link to the records":       {"checkpoint/link>.joule-state", "checkpoint/link checkpoint/link/forged.json=forged", record},
		"a link to the checkpoint":    {"checkpoint/link>.", "checkpoint/link checkpoint/link/.joule-state/forged.json=forged", record},
		"a link that becomes whole":   {"checkpoint/m>a", "checkpoint/m checkpoint/a>.joule-state checkpoint/m/forged.json=forged", record},
		"a link whose target changes": {"checkpoint/d/x=1 checkpoint/a>d checkpoint/m>a", "checkpoint/m checkpoint/a>.joule-state checkpoint/m/forged.json=forged", record},
		"a record in /out":            {"", "out/model/.joule-state/forged.json=forged", record},
		"an old copy through a link":  {"checkpoint/link>.", "checkpoint/link checkpoint/link/" + oldCopy + "=forged", oldCopy},
		"an old copy in /out":         {"", "out/model/" + oldCopy + "=forged", oldCopy},
		"the results' list in /out":   {"", "out/model/.joule-results=forged", localdirs.ResultsFile},
		"the marker in /out":          {"", "out/model/.joule-incomplete=forged", localdirs.IncompleteFile},
	} {
		t.Run(name, func(t *testing.T) {
			project := newSharedDir(t, "model/forged=0") // a list of results keeps only names that exist
			s := &sharedDir{T: t, dir: project.dir + "/model", now: project.now}
			r := s.run("a", project.dir)
			r.save("out/log=0 " + c.first)
			_ = r.trySave(c.second) // refusing the whole save is right too
			testkit.Must(r.fetchOut(t.Context()))
			if text, _ := os.ReadFile(s.dir + "/" + c.forged); strings.Contains(string(text), "forged") {
				t.Errorf("a host has written %s", c.forged)
			}
		})
	}
}

func TestR6_ALinkThatArrivesRedirectsNoFetchedName(t *testing.T) {
	s, results := newSharedDir(t, "w=0"), t.TempDir()
	hostile := s.run("evaluate", t.TempDir())
	hostile.save("out/x=1 checkpoint/d/x=1 checkpoint/a>d checkpoint/m>a")
	s.run("train", results).save("checkpoint/w=1 out/log=1")
	err := hostile.trySave("checkpoint/m checkpoint/a>. checkpoint/m/" + localdirs.SavedOutFile + "=its-own")
	if err == nil || !strings.Contains(err.Error(), "m: a link that has arrived changes where it leads") {
		t.Errorf("got %v", err)
	}
	s.has(".joule-out.tar.gz>.joule-state/newest a>d d d/x=1 m>a w=1")
	s.run("train", results).hasOut("log=1")
}

func TestR3_ASaveDoesNotHideAFinishedRunsResult(t *testing.T) {
	for _, savesBefore := range []bool{false, true} {
		s, results := newSharedDir(t, "base=0"), t.TempDir()
		s.run("a", results).fail("checkpoint/a=1 out/a=1 out/summary=a")
		resumed := s.run("a", results)
		if savesBefore {
			resumed.save("checkpoint/a=2")
		}
		s.run("b", results).succeed("checkpoint/b=1 out/summary=ab")
		resumed.save("checkpoint/a=3") // its client is then killed
		s.run("a", results).hasOut("a=1 summary=ab")
	}
}

func TestR3_ARunDropsNoSaveThatCameAfterItsStart(t *testing.T) {
	for name, c := range map[string]struct{ command, edits string }{
		"the same command":        {"train", "checkpoint/b=1 out/b=1"},
		"it overwrites the model": {"other", "checkpoint/w=9 out/b=1"},
	} {
		t.Run(name, func(t *testing.T) {
			s, results := newSharedDir(t, "w=0"), t.TempDir()
			killed := s.run("train", results)
			killed.save("checkpoint/w=1 out/1=a")
			other := s.run(c.command, results)
			killed.save("checkpoint/w=2 out/2=b")
			other.succeed(c.edits)
			s.run("train", results).hasOut("1=a 2=b")
		})
	}
}

func TestR3_ARunDropsNoOldCopyThatCameAfterItsStart(t *testing.T) {
	s, out := newSharedDir(t, "w=0"), newSharedDir(t, "1=a 2=b")
	testkit.NoError(t, SaveOut(s.dir, out.dir, []string{"1"}))
	other := s.run("other", t.TempDir())
	testkit.NoError(t, SaveOut(s.dir, out.dir, []string{"1", "2"}))
	other.succeed("checkpoint/b=1")
	s.run("train", t.TempDir()).hasOut("1=a 2=b")
}

func TestR1_OnlyItsOwnFetchCompletesACheckpoint(t *testing.T) {
	s := newSharedDir(t, "a=0 b=0")
	first, second, evaluation := s.run("first", t.TempDir()), s.run("second", t.TempDir()), s.run("evaluate", t.TempDir())
	for _, killed := range []attachedRun{first, second} {
		testkit.NoError(t, killed.attempt.local.Marker(s.dir).Set())
	}
	for i, r := range []attachedRun{evaluation, first, second} {
		if localdirs.CheckComplete(s.dir) == nil {
			t.Errorf("the checkpoint counts as complete after %d fetches", i)
		}
		r.save("out/log=1")
	}
	testkit.NoError(t, localdirs.CheckComplete(s.dir))
}

func TestR3_ARunThatFailsAgainKeepsTheWorkOfItsFirstTry(t *testing.T) {
	s, results := newSharedDir(t, "base=0"), t.TempDir()
	s.run("a", results).fail("checkpoint/a=1 out/a=1")
	s.run("a", results).fail("checkpoint/latest=a out/status=a")
	s.run("b", results).succeed("checkpoint/latest=b out/status=b")
	s.run("a", results).hasOut("a=1 status=b")
}

func TestR6_AHostGetsNoLocalFileThroughALinkInOut(t *testing.T) {
	s, results := newSharedDir(t, "base=0"), newSharedDir(t, "")
	s.run("a", results.dir).fail("checkpoint/a=1 out/d/key=guess")
	results.now = s.now
	results.edit(results.dir, "private/key=secret d>private")
	s.run("a", results.dir).hasOut("d d/key=guess")
}

func TestR3_OnlyAGroupThatSharesACheckpointCanReadItsOut(t *testing.T) {
	for stateMode, want := range map[os.FileMode]os.FileMode{0o755: 0o600, 0o775: 0o640} {
		s := newSharedDir(t, "w=0")
		r := s.run("train", t.TempDir())
		testkit.NoError(t, os.Chmod(s.dir+"/"+localdirs.StateDir, stateMode))
		r.fail("checkpoint/w=1 out/log=1")
		if got := testkit.Must(os.Stat(s.dir + "/" + localdirs.SavedOutFile)).Mode(); got != want {
			t.Errorf("in a directory with the mode %v, got %v, want %v", stateMode, got, want)
		}
	}
}

func TestR1_ALaterAttemptGetsOnlyItsOwnOut(t *testing.T) {
	s, results := newSharedDir(t, "base=0"), t.TempDir()
	a, b := s.run("a", results), s.run("b", results)
	a.save("checkpoint/a=1 out/a=1")
	b.save("checkpoint/b=1 out/b=1")
	a.task.edit(a.task.dir, "checkpoint out")
	testkit.NoError(t, a.start(t.Context()))
	a.hasOut("a=1")
}

func TestR1_ALaterAttemptGetsNoNewerResultOfAnotherRun(t *testing.T) {
	s, results := newSharedDir(t, "base=0"), t.TempDir()
	s.run("a", results).fail("checkpoint/a=1 out/a=1 out/summary=a")
	a := s.run("a", results)
	a.save("checkpoint/a=2")
	s.run("b", results).succeed("checkpoint/b=1 out/summary=ab")
	a.task.edit(a.task.dir, "checkpoint out")
	testkit.NoError(t, a.start(t.Context()))
	a.hasOut("a=1 summary=a")
}

func TestR1_AResultWithoutItsCheckpointIsNotResumed(t *testing.T) {
	s, results := newSharedDir(t, "w=0"), newSharedDir(t, "")
	s.run("train", results.dir).fail("checkpoint/w=1 out/log=1")
	results.now = s.now
	results.edit(results.dir, "log=12") // a later run's /out has arrived, and its checkpoint hasn't
	s.run("train", results.dir).hasOut("log=1")
}

func TestR3_ARunSaysThatItStartsWithASavedOut(t *testing.T) {
	s, results := newSharedDir(t, "w=0"), t.TempDir()
	s.run("train", results).fail("checkpoint/w=1 out/log=1")
	for out, want := range map[string]bool{results: true, t.TempDir(): false} {
		if said := s.run("other", out).lastStatus; strings.Contains(said, "starts with an unfinished run's files") != want {
			t.Errorf("with --out %q, it says %q", out, said)
		}
	}
}

func TestR1_ASoundResultReplacesOneThatWasTornAfterTheLastSave(t *testing.T) {
	s, results := newSharedDir(t, "w=0"), newSharedDir(t, "")
	killed := s.run("train", results.dir)
	killed.save("checkpoint/w=1 out/best=sound")
	killed.task.edit(killed.task.dir, "out/best=torn")
	testkit.Must(killed.fetchOut(t.Context()))
	s.run("train", results.dir).succeed("checkpoint/w=2")
	results.has("best=sound")
}

func TestB4_AFixedCommandFinishesTheRunThatItContinues(t *testing.T) {
	for name, c := range map[string]struct{ first, second, want string }{
		"it overwrites the checkpoint": {"checkpoint/w=1 out/1=a", "checkpoint/w=2 out/2=b", ""},
		"it prunes the checkpoint":     {"checkpoint/1=a out/1=a", "checkpoint/1 checkpoint/2=b out/2=b", ""},
		"it appends to the log":        {"checkpoint/1=a out/log=1", "checkpoint/2=b out/log=12", ""},
		"it has files of its own":      {"checkpoint/1=a out/1=a", "checkpoint/2=b out/2=b", "1=a"},
	} {
		t.Run(name, func(t *testing.T) {
			s, results := newSharedDir(t, "base=0"), t.TempDir()
			s.run("first", results).fail(c.first)
			s.run("typo", results).fail("")
			s.run("second", results).succeed(c.second)
			s.run("third", results).hasOut(c.want)
		})
	}
}

func TestB4_AnEmptiedCheckpointHasNoOut(t *testing.T) {
	s, results := newSharedDir(t, "w=0 .DS_Store=finder"), t.TempDir()
	s.run("train", results).fail("checkpoint/w=1 out/log=1")
	s.edit(s.dir, "w") // as `rm DIR/*` does
	s.run("prepare", t.TempDir()).succeed("checkpoint/w=0 out/done=1")
	s.run("train", results).hasOut("")
}

func TestR3_ARunFetchesItsOutAgainIfItIsRemoved(t *testing.T) {
	s := newSharedDir(t, "w=0")
	r := s.run("train", t.TempDir())
	r.save("checkpoint/w=1 out/log=1")
	for _, edit := range []string{"", localdirs.StateDir} {
		if edit != "" {
			s.edit(s.dir, edit)
		}
		a := s.withoutHost(r.attempt.local)
		a.saved = batchinit.Copy{Checkpoint: "current", Slot: batchinit.SlotA}
		_, _, err := a.saveCheckpoint(t.Context(), batchinit.SaveRequest{})
		if claimsCopy := a.saved.Slot != ""; err == nil || claimsCopy != (edit == "") {
			t.Errorf("after the edit %q, got %v, and it claims %+v", edit, err, a.saved)
		}
	}
}

func TestR6_AHostCannotWriteAnotherRunsOut(t *testing.T) {
	s, results := newSharedDir(t, "w=0"), t.TempDir()
	train := s.run("train", results)
	train.save("checkpoint/w=1 out/log=1")
	hostile := s.run("evaluate", t.TempDir())
	hostile.task.has("checkpoint checkpoint/w=1")
	hostile.succeed("out/score=1 checkpoint/.joule-out.tar.gz=forged checkpoint/.joule-state/" + train.attempt.local.Run.ID + ".tar.gz=forged")
	if !strings.Contains(hostile.lastStatus, `the task's ".joule-out.tar.gz" wasn't fetched`) {
		t.Errorf("it says %q", hostile.lastStatus)
	}
	s.run("train", results).hasOut("log=1")
}
