package batch

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/gorilla/websocket"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/internal/testkit"
)

// fakeTask answers an attempt's requests through Nomad's exec protocol.
type fakeTask struct {
	*sharedDir        // the task's root
	afterPut   func() // is called when /checkpoint has arrived
}

func (f *fakeTask) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	conn, err := new(websocket.Upgrader).Upgrade(w, r, nil)
	if err != nil { // the client also asks for the node
		return
	}
	defer func() { _ = conn.Close() }()
	var command []string
	testkit.NoError(f, json.Unmarshal([]byte(r.FormValue("command")), &command))
	if command[2] == batchinit.Save {
		testkit.NoError(f, conn.WriteJSON(api.ExecStreamingOutput{Stdout: &api.ExecStreamingIOOperation{Data: []byte("{}\n")}}))
	}
	if command[2] == batchinit.Get {
		archive := testkit.Must(io.ReadAll(packing(f.dir+command[3], nil)))
		testkit.NoError(f, conn.WriteJSON(api.ExecStreamingOutput{Stdout: &api.ExecStreamingIOOperation{Data: archive}}))
	}
	var input bytes.Buffer
	for isClosed := false; !isClosed; {
		var frame api.ExecStreamingInput
		if conn.ReadJSON(&frame) != nil {
			return
		}
		if frame.Stdin != nil {
			input.Write(frame.Stdin.Data)
			isClosed = frame.Stdin.Close
		}
	}
	if command[2] == batchinit.Put {
		testkit.NoError(f, os.MkdirAll(f.dir+command[3], 0o755))
		testkit.Must(dirstream.Unpack(&input, f.dir+command[3], dirstream.AllLinks))
		if command[3] == batchinit.CheckpointDir {
			f.afterPut()
		}
	}
	testkit.NoError(f, conn.WriteJSON(api.ExecStreamingOutput{Exited: true, Result: &api.ExecStreamingExitResult{}}))
}

// attach returns an attempt with this checkpoint and an --out, and its task's root.
func (s *sharedDir) attach(out string, afterPut func()) (*attempt, *sharedDir) {
	task := &fakeTask{newSharedDir(s.T, ""), afterPut}
	server := httptest.NewServer(task)
	s.Cleanup(server.Close)
	nomad := testkit.Must(api.NewClient(&api.Config{Address: server.URL}))
	f := &follower{submission: &submission{nomad: nomad, spec: &Spec{Checkpoint: s.dir, Out: out}}, local: &localdirs.Record{Run: localdirs.NewRun("", out)}}
	f.stderr = newSpool(s.Context(), io.Discard, nil)
	s.Cleanup(f.stderr.close)
	return &attempt{follower: f, alloc: "a"}, task.sharedDir
}

func (s *sharedDir) saveOut(edits string) {
	out := newSharedDir(s.T, edits)
	testkit.NoError(s, SaveOut(s.dir, out.dir, testkit.Must(CheckpointNames(out.dir))))
}

func (s *sharedDir) wantCopies(want int) {
	s.Helper()
	if found := testkit.Must(filepath.Glob(s.dir + "/" + filetree.StagePrefix + "*")); len(found) != want {
		s.Errorf("got the copies %q, want %d", found, want)
	}
}

func TestR1_AnAttachedRunStartsFromOneSave(t *testing.T) {
	s := newSharedDir(t, "1/w=a last>1 step=1")
	s.saveOut("log=1")
	train := s.start("")
	a, task := s.attach(t.TempDir(), func() {
		train("1 2/w=b last>2 step=2")
		s.saveOut("log=2")
	})
	testkit.NoError(t, a.start(t.Context()))
	task.has("checkpoint checkpoint/1 checkpoint/1/w=a checkpoint/last>1 checkpoint/step=1 out out/log=1")
	s.wantCopies(0)
	if !strings.HasPrefix(a.lastStatus, ": /out starts with an unfinished run's files") { // a warning would follow that
		t.Errorf("it says %q", a.lastStatus)
	}
	testkit.NoError(t, a.dropSavedOut(), os.Remove(s.dir+"/"+localdirs.SavedOutFile))
	testkit.Must(a.storeCheckpoint(packing(task.dir+"/checkpoint", nil), false))
	s.has("2 2/w=b last>2 step=2")
}

func TestR1_ALinkedCopyKeepsItsFilesAndTimes(t *testing.T) {
	s := newSharedDir(t, "1/w=a caf\xe9=1 far>/nowhere last>1")
	testkit.NoError(t, os.Chtimes(s.dir+"/1", s.now, s.now))
	want := testkit.Must(dirstream.Fingerprint(s.dir))
	hasTurn := true
	source, release := localdirs.LinkCopy(s.dir, func() { hasTurn = false })
	defer release()
	s.start("")("1 2=b caf\xe9=2 last>2")
	s.edit(s.dir, ".joule-partial-send-killed/lock= .joule-partial-send-killed/files/w=old .joule-partial-send-half-removed/files/w=old")
	_, releaseSecond := localdirs.LinkCopy(s.dir, func() {})
	releaseSecond()
	s.wantCopies(1)
	if got := testkit.Must(dirstream.Fingerprint(source)); got != want || hasTurn {
		t.Errorf("the copy has changed: %v; it still has its turn: %v", got != want, hasTurn)
	}
}

func TestR1_ARunWaitsForAnotherRunsSave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSharedDir(t, localdirs.IncompleteFile+"=")
		endTurn := localdirs.Share(s.dir).TakeTurnSoon()
		time.AfterFunc(time.Second, func() {
			s.edit(s.dir, localdirs.IncompleteFile)
			endTurn()
		})
		spec := &Spec{Checkpoint: s.dir, Local: &localdirs.Record{}}
		testkit.NoError(t, spec.prepareDirs())
	})
}

func TestR1_NoAttemptStartsFromASaveWhoseClientWasKilled(t *testing.T) {
	a, _ := newSharedDir(t, localdirs.IncompleteFile+"=").attach(t.TempDir(), func() {})
	if err := a.start(t.Context()); err == nil || !strings.Contains(err.Error(), "mix two checkpoints") {
		t.Errorf("got %v", err)
	}
}

func TestR3_AnAttachedRunWarnsOfLocalEdits(t *testing.T) {
	s := newSharedDir(t, "config=1")
	s.saveOut("log=1")
	a, task := s.attach(t.TempDir(), func() { testkit.WriteFile(t, s.dir+"/config", "edited") })
	testkit.NoError(t, a.start(t.Context()))
	if !strings.Contains(a.lastStatus, `changed while it was sent ("config")`) {
		t.Errorf("at the start, it says %q", a.lastStatus)
	}
	s.edit(task.dir, "checkpoint/w=1")
	testkit.Must(a.storeCheckpoint(packing(task.dir+"/checkpoint", nil), false))
	s.edit(s.dir, "w=mine")
	testkit.Must(a.saveLastCheckpoint(t.Context(), batchinit.SaveRequest{}))
	if !strings.Contains(a.lastStatus, `kept the local files`) {
		t.Errorf("at the end, it says %q", a.lastStatus)
	}
}

func TestOnlyARunThatCouldReplaceResultsGetsAHint(t *testing.T) {
	for edits, wantsHint := range map[string]bool{"": false, "runs/out/old=1": false, "w=1": false, "w=1 runs/out/old=1": true} {
		s := newSharedDir(t, edits)
		a, _ := s.attach(s.dir+"/runs/out", func() {})
		testkit.NoError(t, a.spec.prepareDirs(), a.start(t.Context()))
		if strings.Contains(a.lastStatus, "no copy of /out") != wantsHint {
			t.Errorf("with %q, it says %q", edits, a.lastStatus)
		}
	}
}

func TestR6_ARunDeletesItsCheckpointsFilesButNoResults(t *testing.T) {
	for _, out := range []string{".", "out"} {
		for _, savesFirst := range []bool{false, true} {
			s := newSharedDir(t, "out/result=r")
			run := func(saves ...string) {
				a, task := s.attach(filepath.Join(s.dir, out), func() {})
				testkit.NoError(t, a.start(t.Context()))
				for _, edits := range saves {
					s.edit(task.dir+"/checkpoint", edits)
					testkit.Must(a.storeCheckpoint(packing(task.dir+"/checkpoint", nil), false))
				}
				if others := a.local.OthersFiles(s.dir, a.spec.Out); len(others) > 0 {
					t.Errorf("%q would keep a rescued checkpoint from being fetched", others)
				}
			}
			run("1=a d/w=a link>1")
			if savesFirst {
				run("2=b", "1 d link out")
			} else {
				run("2=b 1 d link out")
			}
			s.has("2=b out out/result=r")
		}
	}
}

func TestR6_TheListOfResultsStaysOnThisMachine(t *testing.T) {
	s := newSharedDir(t, ".joule-results=model model=1")
	a, task := s.attach(t.TempDir(), func() {})
	testkit.NoError(t, a.start(t.Context()))
	task.has("checkpoint checkpoint/model=1")
	s.edit(task.dir+"/checkpoint", ".joule-results=other model")
	testkit.Must(a.storeCheckpoint(packing(task.dir+"/checkpoint", nil), false))
	s.has(".joule-results=model model=1")
	if others := a.local.OthersFiles(s.dir, ""); len(others) > 0 {
		t.Errorf("%q would keep a rescued checkpoint from being fetched", others)
	}

	s.saveOut("log=1")
	stage := newSharedDir(t, "")
	testkit.NoError(t, StageCheckpoint(s.dir, stage.dir))
	stage.has("checkpoint checkpoint/model=1 out out/log=1")
}

func TestR6_AnAttachedRunsResultsInACheckpointStay(t *testing.T) {
	for _, out := range []string{"a", ".", ".."} {
		s := newSharedDir(t, "old=1")
		a, task := s.attach(filepath.Join(s.dir, out), func() {})
		s.edit(task.dir+"/out", testkit.Must(filepath.Rel(a.spec.Out, s.dir+"/a/model"))+"=1")
		testkit.NoError(t, a.spec.prepareDirs())
		testkit.Must(a.fetchOut(t.Context()))
		s.start("")("a old new=2")
		s.has(".joule-results=a/model a a/model=1 new=2")

		s.edit(s.dir, ".joule-results .joule-results/in-the-way=1")
		testkit.Must(a.fetchOut(t.Context()))
		if !strings.Contains(a.lastStatus, "could delete the results") {
			t.Errorf("without its list, it says %q", a.lastStatus)
		}
	}
}

func TestR6_ParallelFetchesListAllTheirResults(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSharedDir(t, ".joule-results= a/m= b/m= c/m= d/m= e/m= f/m=")
		var fetches sync.WaitGroup
		for _, out := range "abcdef" {
			fetches.Go(func() {
				if err := localdirs.NoteResults("", s.dir+"/"+string(out), []string{"m"}); err != nil {
					t.Error(err)
				}
			})
		}
		fetches.Wait()
		if list := string(testkit.Must(os.ReadFile(s.dir + "/.joule-results"))); strings.Count(list, "/m") != 6 {
			t.Errorf("got %q", list)
		}
	})
}

// Otherwise a fetch for a run of 0.6 could leave an old copy of /out there, which this run would take for its own.
func TestR3_AnAttachedRunsNewCheckpointHasTheNewFormat(t *testing.T) {
	spec := Spec{Checkpoint: t.TempDir() + "/new"}
	testkit.NoError(t, spec.prepareDirs())
	if !localdirs.Share(spec.Checkpoint).HasState() {
		t.Error("the checkpoint has no state")
	}
}
