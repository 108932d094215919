package command_test

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/cli/batch"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/testkit"
)

// These tests write files as releases 0.6 and 0.7 do. `make test-fresh` has the real 0.7 write them.

type object = map[string]any

// saveOldCopy writes the checkpoint's only copy of /out, and returns the ID that release 0.7 has for it.
func (s *sweep) saveOldCopy(name string) [8]byte {
	task := s.TempDir()
	writeAt(s.T, -time.Hour, task+"/"+name)
	testkit.NoError(s, batch.SaveOut("state", task, []string{name}))
	archive := testkit.Must(os.ReadFile("state/.joule-out.tar.gz"))
	return [8]byte(archive[len(archive)-8:])
}

// oldNote describes a failed run that has left a file with its name in the checkpoint, and one in its --out.
func (s *sweep) oldNote(name, out string, copyID [8]byte) object {
	writeAt(s.T, -time.Hour, "state/"+name+" "+out+"/"+name)
	results := localdirs.TakeInventory(out, []string{name})
	return object{"Command": name, "Out": testkit.Must(filepath.Abs(out)), "Copy": copyID,
		"Newest": localdirs.TakeInventory("state", []string{name}), "Results": results, "NewestResult": results}
}

func (s *sweep) writeOldCache(file string, content any) {
	checkpoint := testkit.Must(filepath.EvalSymlinks(testkit.Must(filepath.Abs("state"))))
	dir := fmt.Sprintf("%s/checkpoints/%.16x", s.cache, sha256.Sum256([]byte(checkpoint)))
	testkit.NoError(s, os.MkdirAll(dir, 0o700), os.WriteFile(dir+"/"+file, testkit.Must(json.Marshal(content)), 0o600))
}

func TestR3_UnfinishedRunsOfRelease07GoOn(t *testing.T) {
	s := newSweep(t)
	replaced, removed, continued := s.oldNote("a", "a", [8]byte{1}), s.oldNote("b", "b", [8]byte{}), s.oldNote("c", "c", [8]byte{1})
	writeAt(t, 0, "state/c")
	s.writeOldCache("unfinished.json", []object{replaced, removed, continued, s.oldNote("d", "d", s.saveOldCopy("saved"))})
	s.out = "--out scores"
	s.startsWith("evaluate", "")
	testkit.NoError(t, os.RemoveAll(s.cache+"/checkpoints"))
	for out, want := range map[string]string{"a": "a", "b": "b", "c": "", "d": "saved"} {
		s.out = "--out " + out
		s.startsWith("fixed", want)
	}
}

func TestR3_NotesOfRelease07AreAdoptedOnce(t *testing.T) {
	s := newSweep(t)
	s.writeOldCache("unfinished.json", []object{s.oldNote("a", "results", [8]byte{})})
	s.startsWith("a", "a")
	s.wait("a", fileFrom(100, "checkpoint/1"), fileFrom(time.Now().Unix(), "out/a"), fileFrom(100, "checkpoint/a"))
	s.startsWith("a", "")
}

func TestR3_AKilledClientOfRelease07KeepsItsOut(t *testing.T) {
	s := newSweep(t)
	writeAt(t, -time.Hour, "state/weights")
	s.saveOldCopy("log")
	s.writeOldCache("attached.json", object{"Command": "train", "Out": testkit.Must(filepath.Abs("results"))})
	s.out = "--out scores"
	s.startsWith("evaluate", "")
	s.out = "--out results"
	s.startsWith("train", "log")
}

func TestR3_ACopyOfRelease07ThatTheUserHasRemovedStaysAway(t *testing.T) {
	s := newSweep(t)
	s.writeOldCache("unfinished.json", []object{s.oldNote("a", "results", [8]byte{1})})
	s.startsWith("a", "")
}

func TestB4_Release07FinishesARunOfALaterRelease(t *testing.T) {
	s := newSweep(t)
	s.submit("a")
	s.waitFor("A")
	testkit.NoError(t, os.Remove("state/.joule-out.tar.gz"))
	s.writeOldCache("unfinished.json", []object{})
	s.startsWith("a", "")
}

func TestR3_ACopyWithoutNotesLastsUntilARunChangesItsCheckpoint(t *testing.T) {
	s := newSweep(t)
	s.submit("first")
	s.wait("first", fileFrom(10, "checkpoint/weights"))
	s.saveOldCopy("log")
	s.out = "--out scores"
	s.startsWith("evaluate", "log")
	s.wait("evaluate", fileFrom(10, "checkpoint/weights"), fileFrom(20, "out/score"))
	s.out = "--out results"
	s.startsWith("train", "log")
	s.wait("train", fileFrom(30, "checkpoint/weights"), fileFrom(30, "out/log"))
	s.startsWith("train", "")
}

func TestR3_WaitFetchesARunThatRelease07HasSubmitted(t *testing.T) {
	for run, want := range map[string]string{"a": "", "A": "a more"} {
		s := newSweep(t)
		note := s.oldNote("a", "results", [8]byte{})
		note["Copy"] = s.saveOldCopy("a")
		s.writeOldCache("unfinished.json", []object{note})
		submitted := object{"Out": note["Out"], "Checkpoint": "state", "Run": object{"Command": "a", "Out": note["Out"]},
			"SentOut": note["Results"], "Local": object{"Checkpoint": note["Newest"]}}
		testkit.NoError(t, os.Mkdir(s.cache+"/results", 0o700), os.WriteFile(s.cache+"/results/run.a.results", testkit.Must(json.Marshal(submitted)), 0o600))
		s.wait(run, fileFrom(100, "checkpoint/a"), fileFrom(100, "out/a"), fileFrom(100, "out/more"))
		s.startsWith("a", want)
	}
}

func TestR3_ARunResumesWithoutTheCache(t *testing.T) {
	s := newSweep(t)
	s.submit("a", "b")
	s.waitFor("A b")
	s.cache = t.TempDir()
	s.startsWith("a", "a")
}

// waitFor06 fetches a failed run that release 0.6 has submitted.
func (s *sweep) waitFor06(run, out string) {
	noted := testkit.Must(json.Marshal(object{"Out": testkit.Must(filepath.Abs(out)), "Checkpoint": "state"}))
	testkit.NoError(s, os.MkdirAll(s.cache+"/results", 0o700), os.WriteFile(s.cache+"/results/run."+run+".results", noted, 0o600))
	s.waitFor(strings.ToUpper(run))
}

func TestR3_ARunOfRelease06LeavesItsCheckpointInThatFormat(t *testing.T) {
	s := newSweep(t)
	s.waitFor06("a", "first")
	if got := strings.Join(testkit.Must(fs.Glob(os.DirFS("state"), "*")), " "); got != ".joule-out.tar.gz a" {
		t.Errorf("the checkpoint has %s", got)
	}
	if info := testkit.Must(os.Lstat("state/.joule-out.tar.gz")); !info.Mode().IsRegular() {
		t.Errorf("the saved /out has the mode %v", info.Mode())
	}

	// It still has a saved /out of its own.
	s.waitFor06("b", "second")
	for out, want := range map[string]string{"first": "a", "second": "b", "third": ""} {
		s.out = "--out " + out
		s.startsWith("fixed", want)
	}
}

func TestR6_CommandsTakeTurnsAfterTheLockWasRemoved(t *testing.T) {
	shared := localdirs.Share(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		takeTurn := func(ctx context.Context) (func(), error) { return shared.TakeTurn(ctx, func(string, ...any) {}) }
		endFirst := testkit.Must(takeTurn(t.Context()))
		second := make(chan func())
		go func() { second <- testkit.Must(takeTurn(t.Context())) }()
		synctest.Wait()
		shared.RevertToOldFormat("", "")
		endFirst()
		defer (<-second)()

		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if endThird, err := takeTurn(ctx); err == nil {
			endThird()
			t.Error("two commands have their turn")
		}
	})
}

func TestR3_ASavedOutStaysInTheNewFormatIfItsNoteCannotBeWritten(t *testing.T) {
	s := newSweep(t)
	s.submit("a")
	s.waitFor("A")
	id := strings.TrimSuffix(testkit.Must(os.Readlink("state/.joule-state/newest")), ".tar.gz")
	s.writeOldCache("other", nil)
	notes := testkit.Must(filepath.Glob(s.cache + "/checkpoints/*"))[0]
	testkit.NoError(t, os.Mkdir(notes+"/unfinished.json", 0o700)) // a directory, where the note would be
	localdirs.Share("state").RevertToOldFormat(s.cache, id)
	for out, want := range map[string]string{"results": "a", "other": ""} {
		s.out = "--out " + out
		s.startsWith("fixed", want)
	}
}
