package command_test

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/volume"
)

func TestR6_ARemovedResultProtectsNoLaterFile(t *testing.T) {
	s := newSweep(t)
	s.out = "--out state"
	s.submit("a")
	s.wait("a", fileFrom(100, "out/step1"))
	testkit.NoError(t, os.RemoveAll("state"))
	s.out = "--out results"
	s.submit("b")
	writeAt(t, 0, "state/step1") // as an attached run saves it
	s.submit("c")
	s.wait("c", fileFrom(300, "checkpoint/step2"))
	wantFiles(t, "state/step2")
}

func TestR6_ResultsStayIfTheirCheckpointWasNotFetched(t *testing.T) {
	s := newSweep(t)
	s.out = "--out state"
	s.submit("a")
	s.wait("a", fileFrom(100, "checkpoint/model"))
	s.submit("b")
	writeAt(t, 2*time.Hour, "state/notes")
	s.wait("b", fileFrom(100, "checkpoint/model"), fileFrom(150, "checkpoint/notes"), fileFrom(200, "out/model"))
	s.submit("c")
	s.wait("c")
	wantFiles(t, "state/.joule-results state/model state/notes")
}

func TestR6_ResultsThatWaitPutsInACheckpointStay(t *testing.T) {
	s := newSweep(t)
	s.submit("1")
	s.server.setFiles([]volume.Entry{fileFrom(100, "checkpoint/old"), fileFrom(100, "out/model")})
	s.joule("wait --out state/a train", nil)
	s.submit("c")
	s.wait("c", fileFrom(300, "checkpoint/new"))
	wantFiles(t, "state/.joule-results state/a/model state/new")
}

func TestR6_ResultsStayInAMovedCheckpoint(t *testing.T) {
	for name, move := range map[string]func(s *sweep){
		"moved": func(s *sweep) {
			project := s.TempDir()
			testkit.NoError(s, os.Rename("state", project+"/state"))
			s.Chdir(project)
		},
		"copied": func(s *sweep) {
			project := s.TempDir()
			testkit.NoError(s, os.CopyFS(project, os.DirFS(".")))
			s.Chdir(project)
		},
		"on another machine": func(s *sweep) { s.cache = s.TempDir() },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSweep(t)
			s.out = "--out state/a"
			s.submit("a")
			s.wait("a", fileFrom(100, "checkpoint/old"), fileFrom(100, "out/model"))
			move(s)
			s.out = "--out results"
			s.submit("b")
			s.wait("b", fileFrom(300, "checkpoint/new"))
			wantFiles(t, "state/.joule-results state/a/model state/new")
		})
	}
}

func TestR6_ACarriedResultDoesNotReplaceANewerOne(t *testing.T) {
	for _, sub := range []string{"", "/res"} {
		t.Run("state"+sub, func(t *testing.T) {
			s := newSweep(t)
			s.out = "--out state" + sub
			s.submit("a")
			s.wait("a", fileFrom(100, "checkpoint/1"), grownFile(100, "out/model"))
			s.submit("b", "c")
			old := grownFile(100, "checkpoint"+sub+"/model")
			s.wait("b", fileFrom(100, "checkpoint/1"), dirEntry("checkpoint/res"), old, grownFile(200, "out/model"))
			s.wait("c", fileFrom(100, "checkpoint/1"), fileFrom(300, "checkpoint/c"), dirEntry("checkpoint/res"), old, grownFile(300, "out/score"))
			if got := testkit.Must(os.Stat("state" + sub + "/model")).Size(); got != 200 {
				t.Errorf("the model has %d bytes, want b's 200", got)
			}
		})
	}
}

func TestR6_ACarriedFileInOutDoesNotReplaceTheUsersEdit(t *testing.T) {
	for _, origin := range []string{"out/report", "checkpoint/res/report"} {
		s := newSweep(t)
		s.out = "--out state/res"
		s.submit("a")
		s.wait("a", fileFrom(100, "checkpoint/1"), dirEntry("checkpoint/res"), fileFrom(100, origin))
		s.submit("b")
		testkit.WriteFile(t, "state/res/report", "edited")
		s.wait("b", fileFrom(200, "checkpoint/2"), dirEntry("checkpoint/res"), fileFrom(100, "checkpoint/res/report"), fileFrom(200, "out/score"))
		wantFiles(t, "state/.joule-results state/2 state/res/report state/res/score")
		if got := string(testkit.Must(os.ReadFile("state/res/report"))); got != "edited" {
			t.Errorf("%s: got %q", origin, got)
		}
	}
}

func TestR6_WaitWarnsIfItCannotListTheResults(t *testing.T) {
	s := newSweep(t)
	s.out = "--out state"
	s.submit("1")
	testkit.NoError(t, os.Remove("state/.joule-results"), os.MkdirAll("state/.joule-results/in-the-way", 0o755))
	s.server.setFiles([]volume.Entry{fileFrom(100, "out/model")})
	if _, said := s.joule("wait train", nil); !strings.Contains(said, "could delete the results") {
		t.Errorf("it said %q", said)
	}
}

func TestR6_AResultThatArrivesDuringAnotherRunStays(t *testing.T) {
	s := newSweep(t)
	s.out = "--out state"
	s.submit("a")
	s.wait("a", fileFrom(100, "checkpoint/model"))
	s.submit("b", "c")
	s.wait("b", fileFrom(100, "out/model")) // mv keeps the time
	s.wait("c", fileFrom(300, "checkpoint/new"))
	wantFiles(t, "state/.joule-results state/model state/new")
}

func TestR6_AResultInACheckpointInsideOutStays(t *testing.T) {
	s := newSweep(t)
	s.out = "--out ."
	s.submit("a")
	s.wait("a", fileFrom(100, "checkpoint/model"))
	s.submit("b")
	s.wait("b", fileFrom(200, "checkpoint/done"), dirEntry("out/state"), fileFrom(100, "out/state/model")) // mv keeps the time
	if _, err := os.Stat("state/model"); err != nil {
		t.Error(err)
	}
}

func dirEntry(name string) volume.Entry {
	dir := fileFrom(100, name)
	dir.Mode = os.ModeDir | 0o755
	return dir
}

func TestR6_ResultsStayInACheckpointThatWaitDoesNotKnow(t *testing.T) {
	s := newSweep(t)
	s.out = "--out state/a"
	s.submit("1")
	s.cache, s.out = t.TempDir(), "--out state/b"
	s.server.setFiles([]volume.Entry{fileFrom(100, "out/model")})
	s.joule("wait --out state/a train", nil)
	s.submit("c")
	s.wait("c", fileFrom(300, "checkpoint/new"))
	wantFiles(t, "state/.joule-results state/a/model state/new")
}
