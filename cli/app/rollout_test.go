package app

import (
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
)

func TestEventsNameFlagsAndNotNomadsCommands(t *testing.T) {
	const hint = "; its log: nomad alloc fs 0123abcd alloc/logs/app.stderr.0"
	s := Default()
	s.Name = "shop"
	for e, want := range map[*api.TaskEvent]string{
		{Type: api.TaskDriverMessage, DisplayMessage: "It runs, and is shown as pending until it is ready" + hint, Details: map[string]string{"code": "not_ready"}}: "it runs, but nothing listens on port 8080 yet (--port); it has 5m0s to become ready, and `joule logs shop` shows its output",
		{Type: api.TaskDriverMessage, DisplayMessage: "In any words", Details: map[string]string{"code": "standby"}}:                                                "",
		{Type: api.TaskDriverFailure, DisplayMessage: "rpc error: code = Unknown desc = the task ended" + hint}:                                                     "the task ended",
	} {
		if got, _ := describe(e, &s); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAHostsOrCardsFaultIsNoBadVersion(t *testing.T) {
	for e, isBad := range map[*api.TaskEvent]bool{
		{Type: api.TaskDriverFailure, DisplayMessage: "no (code: bad_job)"}:      true,
		{Type: api.TaskDriverFailure, DisplayMessage: "no (code: start_failed)"}: true,
		{Type: api.TaskTerminated, ExitCode: 1}:                                  true,
		{Type: api.TaskDriverFailure, DisplayMessage: "no (code: host_failed)"}:  false,
		{Type: api.TaskDriverFailure, DisplayMessage: "no (code: gpu_withheld)"}: false,
		{Type: api.TaskTerminated, Message: "gone (code: gpu_lost)"}:             false,
	} {
		r := &rollout{cantStart: map[string]time.Time{}}
		for _, node := range []string{"a", "b"} {
			r.count(&api.AllocationListStub{NodeID: node}, e, "no")
		}
		if got := r.failures >= failuresMax || r.cantStartAnywhere(); got != isBad {
			t.Errorf("after %+v on two hosts, the version is given up: %v", e, got)
		}
	}
}
