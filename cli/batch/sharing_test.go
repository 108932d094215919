package batch

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/internal/testkit"
)

// sharedDir is a local checkpoint of several attached runs without --out.
type sharedDir struct {
	*testing.T
	dir  string
	now  time.Time
	last *localdirs.Record // of the run that has started last
}

func newSharedDir(t *testing.T, edits string) *sharedDir {
	s := &sharedDir{t, t.TempDir(), time.Unix(1e9, 0), nil}
	s.edit(s.dir, edits)
	return s
}

// edit writes each NAME=TEXT, links each NAME>TARGET, and removes each plain NAME.
func (s *sharedDir) edit(dir, edits string) {
	s.now = s.now.Add(time.Minute)
	for edit := range strings.FieldsSeq(edits) {
		name, text, isFile := strings.Cut(edit, "=")
		name, target, isLink := strings.Cut(name, ">")
		path := filepath.Join(dir, name)
		testkit.NoError(s, os.RemoveAll(path), os.MkdirAll(filepath.Dir(path), 0o755))
		if isFile {
			testkit.NoError(s, os.WriteFile(path, []byte(text), 0o644), os.Chtimes(path, s.now, s.now))
		}
		if isLink {
			testkit.NoError(s, os.Symlink(target, path))
		}
	}
}

// start sends the checkpoint to a run. The function that it returns edits the run's copy, and fetches it.
func (s *sharedDir) start(editsWhileSent string) (save func(edits string)) {
	local, remote := &localdirs.Record{}, s.TempDir()
	local.NoteSent(s.dir, "", testkit.Must(CheckpointNames(s.dir)))
	s.edit(s.dir, editsWhileSent)
	stderr := &spool{ctx: s.Context(), chunks: make(chan chunk, 100)}
	a := &attempt{follower: &follower{submission: &submission{spec: &Spec{Checkpoint: s.dir}}, local: local, stderr: stderr}}
	testkit.NoError(s, a.pack(a.spec.checkpointDir(), func(archive io.Reader) error {
		_, err := dirstream.Unpack(archive, remote, dirstream.AllLinks)
		return err
	}))
	s.last = local
	return func(edits string) {
		s.edit(remote, edits)
		testkit.Must(a.storeCheckpoint(packing(remote, nil), false))
	}
}

func (s *sharedDir) has(want string) {
	s.Helper()
	var entries []string
	isState := func(name string) bool { return name == localdirs.StateDir }
	testkit.NoError(s, filetree.Walk(s.dir, isState, func(e filetree.Entry) error {
		path, entry := filepath.Join(s.dir, e.Name), e.Name
		if target, err := os.Readlink(path); err == nil {
			entry += ">" + target
		} else if !e.Info.IsDir() {
			entry += "=" + string(testkit.Must(os.ReadFile(path)))
		}
		entries = append(entries, entry)
		return nil
	}))
	if got := strings.Join(entries, " "); got != want {
		s.Errorf("got %q, want %q", got, want)
	}
}

func TestR6_AnAttachedRunUndoesNoOtherRunsChanges(t *testing.T) {
	for name, c := range map[string]struct{ before, whileSent, trained, evaluated, want string }{
		"a file":                     {"w=1", "", "w=2", "best=1", "best=1 w=2"},
		"a link":                     {"1=a last>1", "", "2=b last>2", "best=1", "1=a 2=b best=1 last>2"},
		"a deleted directory":        {"1/w=a", "", "1 2/w=b", "best=1", "2 2/w=b best=1"},
		"a new file in that":         {"1/w=a", "", "1 2=b", "1/score=9", "1 1/score=9 2=b"},
		"a change during the send":   {"w=1", "w=2", "w=3", "best=2", "best=2 w=3"},
		"a new file during the send": {"a=1", "w=1", "w=2", "best=1", "a=1 best=1 w=2"},
		"only a deletion":            {"1=a 2=b", "", "1", "best=1", "2=b best=1"},
		"the old version is deleted": {"w=1", "", "w=2", "w x=1", "w=2 x=1"},
		"a file that both change":    {"w=1", "", "w=2", "w=3", "w=3"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSharedDir(t, c.before)
			evaluate := s.start(c.whileSent)
			s.start("")(c.trained)
			for range 2 {
				evaluate(c.evaluated)
				s.has(c.want)
			}
		})
	}
}

func TestR1_ASaveRestoresTheFilesThatTheUserHasRemoved(t *testing.T) {
	s := newSharedDir(t, "base=1 w=1")
	save := s.start("")
	s.edit(s.dir, "base w notes=mine")
	save("w=2")
	s.has("base=1 notes=mine w=2")
}

func TestR3_ARunWithoutOutLeavesOtherRunsCopies(t *testing.T) {
	const old = localdirs.SavedOutFile + "=the-first"
	s := newSharedDir(t, old+" w=1")
	s.start("")("w=2 " + localdirs.SavedOutFile + "=forged")
	s.has(old + " w=2")
}

func (s *sharedDir) withoutHost(local *localdirs.Record) *attempt {
	nomad := testkit.Must(api.NewClient(&api.Config{Address: "unix://" + s.TempDir() + "/absent"}))
	return &attempt{follower: &follower{submission: &submission{nomad: nomad, spec: &Spec{Checkpoint: s.dir}}, local: local}}
}

// failToSave returns the copy that the last run claims to have.
func (s *sharedDir) failToSave() string {
	a := s.withoutHost(s.last)
	a.saved.Checkpoint = "current"
	if _, _, err := a.saveCheckpoint(s.Context(), batchinit.SaveRequest{}); err == nil {
		s.Error("got a checkpoint without a host")
	}
	return a.saved.Checkpoint
}

func TestR3_ARunWithoutOutLeavesAnotherRunsArrivingCopy(t *testing.T) {
	s := newSharedDir(t, "")
	other := &localdirs.Record{Run: localdirs.NewRun("train", t.TempDir())}
	testkit.WriteFile(t, other.ArrivingOut(s.dir), "half")
	s.start("")
	s.failToSave()
	testkit.NoError(t, other.KeepOut(s.dir))
}

func TestR3_ARunFetchesItsFilesAgainIfTheyAreRemoved(t *testing.T) {
	for edit, want := range map[string]string{"": "current", "sent": "current", "d/w=edited": "current", "d/w": "", "d": "", ".": ""} {
		s := newSharedDir(t, "sent=1")
		s.start("")("d/w=1")
		s.edit(s.dir, edit)
		if got := s.failToSave(); got != want {
			t.Errorf("after the edit %q, it claims the copy %q", edit, got)
		}
		testkit.Must(os.Stat(s.dir))
		if _, overwritten := s.last.RemovedOrOverwritten(s.dir); len(overwritten) != strings.Count(edit, "=") {
			t.Errorf("after the edit %q, it warns of %q", edit, overwritten)
		}
	}
}

func TestR6_ASaveReplacesOnlyTheFilesThatItsRunHasChanged(t *testing.T) {
	s := newSharedDir(t, "best=old slot>a")
	save := s.start("")
	first := s.last
	save("best=good old=1 slot>b")
	s.start("")("best=better old")
	save("slot>a")
	s.has("best=better slot>a")
	if _, overwritten := first.RemovedOrOverwritten(s.dir); len(overwritten) != 1 {
		t.Errorf("it warns of %q, want best", overwritten)
	}
}

func TestR3_WritesArriveWhateverTheirTimes(t *testing.T) {
	s := newSharedDir(t, "w=1")
	save := s.start("")
	saveAfter := func(delay time.Duration, edit string) {
		s.now = s.now.Add(delay - time.Minute)
		save(edit)
		s.has(edit)
	}
	saveAfter(-time.Minute, "w=22") // the time of the file that was sent
	saveAfter(0, "w=333")
	saveAfter(time.Minute+100*time.Millisecond, "w=4")
	testkit.NoError(t, os.Chtimes(s.dir+"/w", time.Now(), time.Now()))
	saveAfter(700*time.Millisecond, "w=5")
}

func TestR6_AttachedRunsTakeTurns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSharedDir(t, "w=1")
		save := s.start("")
		endTurn := testkit.Must(localdirs.Share(s.dir).TakeTurn(t.Context(), t.Logf))
		defer endTurn()
		go save("best=1")
		synctest.Wait()
		s.has("w=1")
		s.edit(s.dir, "w=2")
		<-time.After(time.Minute) // the other command is suspended
		s.has("best=1 w=2")
	})
}

func packing(dir string, omit []string) io.Reader {
	var archive bytes.Buffer
	if err := dirstream.PackExcept(&archive, dir, omit); err != nil {
		panic(err)
	}
	return &archive
}
