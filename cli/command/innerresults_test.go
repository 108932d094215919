package command_test

import (
	"os"
	"testing"
	"time"

	"github.com/joulecloud/joule/cli/command"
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

func TestR6_AnAttachedRunsResultsInACheckpointStay(t *testing.T) {
	s := newSweep(t)
	s.joule("run --checkpoint state --out state/a alpine a", func(o command.JobOptions) {
		writeAt(t, 0, "state/old state/a/model")
		o.Local.Alloc = "first"
		testkit.NoError(t, o.Local.Out.Replace("state/a", []string{"model"}))
	})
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
