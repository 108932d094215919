package command_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/batch"
	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// writeAt writes files in the current directory, with a time that is so far from now.
func writeAt(t *testing.T, offset time.Duration, names string) {
	for name := range strings.FieldsSeq(names) {
		at := time.Now().Add(offset)
		testkit.NoError(t, os.MkdirAll(filepath.Dir(name), 0o755), os.WriteFile(name, []byte("x"), 0o644), os.Chtimes(name, at, at))
	}
}

func wantFiles(t *testing.T, want string) {
	t.Helper()
	var names []string
	isState := func(name string) bool { return filepath.Base(name) == localdirs.StateDir }
	testkit.NoError(t, filetree.Walk(".", isState, func(e filetree.Entry) error {
		if !e.Info.IsDir() {
			names = append(names, e.Name)
		}
		return nil
	}))
	if got := strings.Join(names, " "); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// runWithOldFiles is a run with `--checkpoint c` that has fetched an attempt's files "old" and "part", and goes on with then.
func (s *snapshotServer) runWithOldFiles(t *testing.T, out string, then func(command.JobOptions)) command.Deps {
	said := &strings.Builder{}
	deps := command.Deps{Out: said, Err: said, CacheDir: t.TempDir()}
	deps.RunJob = func(_ context.Context, o command.JobOptions) (string, int, error) {
		writeAt(t, time.Hour, "c/old "+out+"/part") // a host's clock may be ahead
		testkit.NoError(t, o.Local.Checkpoint.Replace("c", []string{"old"}), o.Local.Out.Replace(out, []string{"part"}))
		o.Local.NoteSent("c", out, testkit.Must(batch.CheckpointNames("c")))
		then(o)
		o.Local.Store()
		name, _, _ := strings.Cut(o.RescueVolume, ":")
		testkit.NoError(t, os.Rename(deps.CacheDir+"/results/"+name, deps.CacheDir+"/results/run.1.results")) // as the server's record names it
		return "train", 1, nil
	}
	command.Main(t.Context(), deps, []string{"joule", "--addr", s.addr, "run", "--checkpoint", "c", "--out", out, "alpine"})
	return deps
}

func (s *snapshotServer) wait(t *testing.T, deps command.Deps) (said string) {
	var text strings.Builder
	deps.Out, deps.Err = &text, &text
	if exit := command.Main(t.Context(), deps, []string{"joule", "--addr", s.addr, "wait", "train"}); exit != 0 {
		t.Errorf("got exit code %d: %s", exit, &text)
	}
	return text.String()
}

func TestR6_ARescueReplacesAnEarlierAttemptsFiles(t *testing.T) {
	for _, skipped := range [][]volume.Entry{nil, {{Name: "checkpoint/data", Mode: fs.ModeSymlink, Link: "/in"}}, {{Name: "out/data", Mode: fs.ModeSymlink, Link: "/in"}}} {
		serveSnapshot(t, skipped...).runWithOldFiles(t, "o", func(o command.JobOptions) {
			if err := o.FetchRescued("train", "first"); (err != nil) != (skipped != nil) {
				t.Errorf("got %v with the links %v", err, skipped)
			}
			wantFiles(t, "c/.joule-out.tar.gz c/step o/result")
			testkit.NoError(t, o.Local.Checkpoint.Replace("c", nil), o.Local.Out.Replace("o", nil)) // as the next attempt would
		})
		wantFiles(t, "c/.joule-out.tar.gz")
	}
}

func TestR3_WaitFinishesAKilledClientsFetch(t *testing.T) {
	for name, c := range map[string]struct {
		out, alloc, written, want string
		warns                     bool
	}{
		"nothing has changed":         {"o", "last", "", "c/step o/result", false},
		"the user's results":          {"o", "last", "o/mine o/part", "c/step o/mine o/part o/result", false},
		"a file manager's file":       {"o", "last", "c/.DS_Store", "c/.DS_Store c/step o/result", false},
		"a later run's checkpoint":    {"o", "last", "c/later", "c/later c/old o/part o/result", true},
		"a restored backup":           {"o", "last", "c/old", "c/old o/part o/result", true},
		"a later attempt has run":     {"o", "later", "", "c/old o/part o/result", false},
		"--out inside the checkpoint": {"c/o", "last", "c/o/mine", "c/.joule-results c/o/mine c/o/result c/step", false},
		"one directory for both":      {"c", "last", "", "c/.joule-results c/result c/step", false},
	} {
		t.Run(name, func(t *testing.T) {
			s := serveSnapshot(t)
			s.rescuers, s.savedAt = []uint64{2}, time.Now()
			deps := s.runWithOldFiles(t, c.out, func(o command.JobOptions) { o.Local.Alloc = c.alloc })
			writeAt(t, -time.Hour, c.written)
			for range 2 {
				if said := s.wait(t, deps); strings.Contains(said, "joule volume get run.1.results@1") != c.warns {
					t.Errorf("it said %q", said)
				}
				wantFiles(t, c.want)
			}
		})
	}
}

func TestR6_ACheckpointDoesNotRemoveTheResultsInsideIt(t *testing.T) {
	s := serveSnapshot(t)
	writeAt(t, 0, "c/o/earlier c/caf\xe9")
	s.rescuers = []uint64{2}
	s.wait(t, s.runWithOldFiles(t, "c/o", func(o command.JobOptions) { o.Local.Alloc = "last" }))
	wantFiles(t, "c/.joule-results c/o/earlier c/o/result c/step")
}

// Release 0.6 has submitted the run.
func TestR6_ADetachedRunsCheckpointReplacesNoNewerOne(t *testing.T) {
	for newer, want := range map[string]string{
		"": "c/step o/result",
		"c/.joule-incomplete c/.joule-out.tar.gz.new": "c/step o/result",
		"c/wait.log":          "c/step c/wait.log o/result",
		"c/step":              "c/old c/step o/result",
		"c/.joule-out.tar.gz": "c/.joule-out.tar.gz c/old o/result",
	} {
		s := serveSnapshot(t)
		s.isDetached, s.savedAt = true, time.Now()
		deps := command.Deps{CacheDir: t.TempDir()}
		noted := testkit.Must(json.Marshal(map[string]any{"Out": "o", "Checkpoint": "c", "CheckpointNames": []string{"old"}}))
		testkit.NoError(t, os.Mkdir(deps.CacheDir+"/results", 0o700), os.WriteFile(deps.CacheDir+"/results/run.1.results", noted, 0o600))
		writeAt(t, -time.Hour, "c/old")
		writeAt(t, time.Hour, newer)
		if strings.Contains(newer, localdirs.IncompleteFile) { // a fetch for such a run has named no owner
			testkit.NoError(t, os.Truncate("c/"+localdirs.IncompleteFile, 0))
		}
		s.wait(t, deps)
		wantFiles(t, want)
	}
}

// Release 0.6 has submitted the run, so its first fetch gives it an ID.
func TestR1_WaitFinishesTheKilledFirstFetchOfAnOldRun(t *testing.T) {
	s := serveSnapshot(t)
	s.isDetached, s.savedAt = true, time.Now()
	deps := command.Deps{CacheDir: t.TempDir()}
	recordFile := deps.CacheDir + "/results/run.1.results"
	testkit.NoError(t, os.Mkdir(deps.CacheDir+"/results", 0o700), os.WriteFile(recordFile, []byte(`{"Out": "o", "Checkpoint": "c"}`), 0o600))
	var duringFetch atomic.Pointer[[]byte]
	s.mux.HandleFunc("GET /manifest", func(w http.ResponseWriter, _ *http.Request) {
		duringFetch.Store(new(testkit.Must(os.ReadFile(recordFile))))
		_, _ = w.Write(s.manifest)
	})
	s.wait(t, deps)

	// A killed client leaves its marker, and the record as it was during the fetch.
	var fetched struct{ Local localdirs.Record }
	testkit.NoError(t, json.Unmarshal(testkit.Must(os.ReadFile(recordFile)), &fetched))
	testkit.NoError(t, fetched.Local.Marker("c").Set(), os.Remove("c/step"), os.WriteFile(recordFile, *duringFetch.Load(), 0o600))
	s.wait(t, deps)
	wantFiles(t, "c/step o/result")
}

func TestR6_AnEditedResultIsTheUsers(t *testing.T) {
	s := serveSnapshot(t, volume.Entry{Name: "out/part", Mode: 0o644})
	s.rescuers, s.savedAt = []uint64{2}, time.Now().Add(-time.Hour)
	deps := s.runWithOldFiles(t, "o", func(o command.JobOptions) { o.Local.Alloc = "last" })
	writeAt(t, -time.Minute, "o/part")
	s.wait(t, deps)
	dir := testkit.Must(os.Getwd())
	withoutPart := serveSnapshot(t)
	withoutPart.rescuers = s.rescuers
	t.Chdir(dir)
	withoutPart.wait(t, deps)
	wantFiles(t, "c/step o/part o/result")
}

// The snapshot's files are empty, and it was taken an hour after they were written.
func TestR6_ALateSnapshotReplacesOnlyOlderResults(t *testing.T) {
	for age, want := range map[time.Duration]string{time.Minute: "x", 2 * time.Hour: ""} {
		s := serveSnapshot(t, volume.Entry{Name: "out/r", Mode: 0o644})
		s.files = &joulev1.RunFiles{Complete: true, SavedUnixMs: time.Now().Add(-time.Hour).UnixMilli()}
		s.rescuers, s.savedAt = []uint64{2}, time.Now()
		deps := s.runWithOldFiles(t, "o", func(o command.JobOptions) { o.Local.Alloc = "last" })
		writeAt(t, -age, "o/r")
		s.wait(t, deps)
		if got := string(testkit.Must(os.ReadFile("o/r"))); got != want {
			t.Errorf("a file from %v ago has %q, want %q", age, got, want)
		}
	}
}

func TestR6_ResultsWinOverTheCheckpointAroundThem(t *testing.T) {
	for _, out := range []string{"state", "state/o", "link"} {
		s := serveSnapshot(t, volume.Entry{Name: "checkpoint/result", Mode: 0o755},
			volume.Entry{Name: "checkpoint/o", Mode: fs.ModeDir | 0o755}, volume.Entry{Name: "checkpoint/o/result", Mode: 0o755})
		testkit.NoError(t, os.MkdirAll("state/o", 0o755), os.Symlink("state/o", "link"), s.fetch(t, "--out", out))
		if mode := testkit.Must(os.Stat(out + "/result")).Mode(); mode&0o100 != 0 {
			t.Errorf("--out %s has the checkpoint's file", out)
		}
	}
}

func TestR1_WaitRepairsACheckpointWhoseFetchWasKilled(t *testing.T) {
	s := serveSnapshot(t)
	s.rescuers = []uint64{2}
	deps := s.runWithOldFiles(t, "o", func(o command.JobOptions) {
		o.Local.Alloc = "last"
		testkit.NoError(t, o.Local.Marker("c").Set())
		writeAt(t, 0, "c/step "+o.Local.ArrivingOut("c"))
	})
	exit := command.Main(t.Context(), deps, []string{"joule", "--addr", s.addr, "run", "--detach", "--checkpoint", "c", "alpine"})
	if said := fmt.Sprint(deps.Err); exit == 0 || !strings.Contains(said, "may mix two checkpoints") {
		t.Errorf("got exit code %d: %s", exit, said)
	}
	writeAt(t, time.Minute, "c/edited")
	if said := s.wait(t, deps); !strings.Contains(said, `local changes: "edited"`) {
		t.Errorf("it said %q", said)
	}
	testkit.NoError(t, os.Remove("c/edited"))
	s.wait(t, deps)
	wantFiles(t, "c/step o/result")
}

func TestR6_ACopyOfOutHasItsSnapshotsTime(t *testing.T) {
	s := serveSnapshot(t)
	s.savedAt = time.Unix(1e9, 0)
	testkit.NoError(t, s.fetch(t, "--out", "results"))
	if got := testkit.Must(os.Stat("state/.joule-out.tar.gz")).ModTime(); !got.Equal(s.savedAt) {
		t.Errorf("got %v, want %v", got, s.savedAt)
	}
}
