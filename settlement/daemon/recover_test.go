package daemon

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/audit"
)

// Two of three servers are lost for good. The third goes on alone with all that
// it had, says so in the journal, and takes new ones in.
func TestLostMajority(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := newServers(t, 3, 3)
	s.start(0, 1, 2)
	s.wait(0, 1, 2)
	s.supplier(1, "before")
	s.sees(0, "before")
	if _, err := Recover(s.cfgs[0], "", testLogger(t, "recover")); err == nil {
		t.Fatal("a running server was recovered")
	}
	for i := range 3 {
		s.mustStop(i)
	}
	for _, i := range []int{1, 2} {
		if err := os.RemoveAll(s.cfgs[i].DataDir); err != nil {
			t.Fatal(err)
		}
		s.cfgs[i].BootstrapExpect = 0 // they join
	}
	done, err := Recover(s.cfgs[0], "", testLogger(t, "recover"))
	if err != nil {
		t.Fatal(err)
	}
	if done.Block == 0 || len(done.Peers) != 1 {
		t.Errorf("got %+v, want the last block and this server alone", done)
	}
	s.start(0)
	s.wait(0)
	s.sees(0, "before")
	s.supplier(0, "after")
	s.start(1, 2)
	s.wait(1, 2)
	s.sees(2, "after")
	s.supplier(1, "together")
	s.sees(0, "together")

	// It is noted once, however often the server starts.
	s.mustStop(0)
	s.start(0)
	s.wait(0)
	s.supplier(0, "again")
	for i := range 3 {
		s.mustStop(i)
	}
	for i := range 3 {
		r, err := audit.Run(t.Context(), filepath.Join(s.cfgs[i].DataDir, "journal"))
		if err != nil {
			t.Fatal(err)
		}
		if !r.OK() || strings.Count(r.Note, "server s1 went on from block") != 1 {
			t.Errorf("server %s: findings %v, note %q", s.cfgs[i].Name, r.Findings, r.Note)
		}
	}
}
