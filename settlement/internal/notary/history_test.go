package notary

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/ledger"
)

func TestWhichPoliciesAServerAdopts(t *testing.T) {
	current, replaced := policyRecord{"new", "abc", ""}, policyRecord{"new", "ab", "2026"}
	restored, invented := policyRecord{"old", "x", ""}, policyRecord{"new", "c", "2099"}
	both := history{replaced, current}
	for name, c := range map[string]struct {
		own    history
		others []history
		want   history
	}{
		"it joins":                        {nil, []history{both, nil}, both},
		"it was down during a change":     {history{current}, []history{both, both}, history{current, replaced}},
		"one server has the backup":       {history{current}, []history{{current, restored}, {current}}, history{current, restored}},
		"the backup is another cluster's": {history{current}, []history{{current, {"other", "x", ""}}, {current}}, history{current}},
		"one server lies":                 {history{current}, []history{{current, invented}, {current}}, history{current}},
		"it lies while another is down":   {history{current}, []history{{current, invented}, nil}, history{current}},
		"it lies to one that joins":       {nil, []history{{current, invented}, {current}}, history{current}},
		"it prolongs a policy":            {nil, []history{{{"new", "ab", "2099"}, current}, both}, both},
	} {
		if got := c.own.adopt([]string{"new", "old"}, append(c.others, c.own)); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

// A server that loses its key gets another. The policy before stays, with the time of the change.
func TestReplacedKeyStaysInTheHistory(t *testing.T) {
	s := newServer(t)
	s.payOut(1)
	s.clock.Add(60_000)
	s.awaitMonth(1)
	before := testkit.Must(s.Answer(t.Context(), &Query{}))
	s.stop()
	testkit.Must(0, os.Remove(filepath.Join(s.cfg.Dir, keyFile)))
	s.clock.Store(int64(ledger.MonthOf(2026, 12).Start()))
	s.write(&ledger.SetRate{NUSDPerJoule: 50e6})
	s.start()
	s.eventually(func() error {
		answer, err := s.Answer(t.Context(), &Query{})
		former := answer.GetLog().GetFormerPolicies()
		if len(former) != 1 || former[0].Policy != before.Log.Policy || !strings.HasPrefix(former[0].Until, "2026-12-01T") {
			return fmt.Errorf("got %v and %v", former, err)
		}
		return nil
	})
}
