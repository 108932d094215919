package runjudge

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// failedStarts returns a job's allocations, each of which is written "HOST:CODE".
func failedStarts(text string) (list []*api.AllocationListStub) {
	for i, word := range strings.Fields(text) {
		host, code, _ := strings.Cut(word, ":")
		a := refused("no (code: " + code + ")")
		a.NodeID, a.NodeName, a.CreateIndex = host, host, uint64(i)
		list = append(list, &a)
	}
	return list
}

func onHosts(n int, code string) (text string) {
	for i := range n {
		text += fmt.Sprintf("h%d:%s ", i, code)
	}
	return text
}

func TestR4_ASpoiledStartUsesUpNoTry(t *testing.T) {
	for starts, want := range map[string]bool{
		"a:bad_job b:bad_job":                          true,
		"a:bad_job b:bad_job c:bad_job":                false,
		"a:start_failed b:newer_code c:start_failed":   false,
		"a:host_failed b:host_failed c:start_failed":   true,
		"a:start_failed b:start_failed c:host_failed":  true,
		"a:cannot_pay":                                 false,
		strings.Repeat("a:gpu_withheld ", refusalsMax): false, // it stays, for the host's other cards
		strings.Repeat("a:gpu_withheld ", 6):           true,
		onHosts(9, "host_failed"):                      true,
		onHosts(10, "host_failed"):                     false,
	} {
		list := failedStarts(starts)
		last := list[len(list)-1]
		var avoided []string
		for _, a := range list {
			if a.NodeName != last.NodeName {
				avoided = append(avoided, a.NodeName, a.NodeName) // by the client's constraint, and by the shortlist
			}
		}
		if got := TriesElsewhere(last, list, avoided); got != want {
			t.Errorf("after %s: got %v", starts, got)
		}
	}
}

func TestATaskHooksFailureIsAFailedStart(t *testing.T) {
	a := ended(&api.TaskEvent{Type: taskHookFailed, DisplayMessage: "task_dir: no space left"}, &api.TaskEvent{Type: api.TaskNotRestarting, FailsTask: true})
	run := &joulev1.Run{}
	Judge(run, factsOf(allocs{a}))
	if got := StartFailure(&a); got != "task_dir: no space left" || run.Detail != got {
		t.Errorf("got %q, and the run says %q", got, run.Detail)
	}
}

// Each case's last attempt is the first that ends the run.
func TestR4_HostsCannotHoldARunUpForEver(t *testing.T) {
	restarted := stoppedByHost("x (code: interrupted)")
	for name, c := range map[string]struct {
		before allocs
		starts string
	}{
		"a bad image":               {nil, "a:bad_job"},
		"a broken sole host":        {nil, strings.Repeat("a:host_failed ", 10)},
		"the same after 9 restarts": {slices.Repeat(allocs{restarted}, 9), strings.Repeat("a:host_failed ", 10)},
		"a card that stays on sale": {nil, strings.Repeat("a:gpu_withheld ", refusalsMax+10)},
		"such cards on many hosts":  {nil, onHosts(20, string(startcode.GPUWithheld))},
	} {
		list, starts := c.before, failedStarts(c.starts)
		for i, a := range starts {
			list = append(list, *a)
			run := &joulev1.Run{}
			v := Judge(run, factsOf(list))
			if isLast := i == len(starts)-1; v.Resubmit == isLast || isLast && run.Cause != joulev1.RunCauseCantStart {
				t.Errorf("%s: after start %d got %s %s, resubmit %v", name, i+1, run.State, run.Cause, v.Resubmit)
			}
		}
	}
}

func TestR4_ARunEndsAtItsSecondDeadCard(t *testing.T) {
	lostCard := stoppedByHost("GPU 0 is gone (code: gpu_lost)")
	crashed := ended(&api.TaskEvent{Type: api.TaskTerminated, ExitCode: 137, Message: "Xid 79 (code: gpu_crashed)", Details: map[string]string{"oom_killed": "true"}})
	for _, first := range (allocs{lostCard, crashed}) {
		run := &joulev1.Run{}
		if v := Judge(run, factsOf(allocs{first})); !v.Resubmit || run.Attempts[0].Cause != joulev1.RunCauseGPUFailed {
			t.Errorf("after one card: got %v, resubmit %v", run, v.Resubmit)
		}
		v := Judge(run, factsOf(allocs{first, crashed}))
		if v.Resubmit || run.State != joulev1.RunFailed || run.Cause != joulev1.RunCauseGPUFailed || ExitCode(run) != 125 {
			t.Errorf("after two cards: got %v, resubmit %v", run, v.Resubmit)
		}
		if !strings.HasPrefix(run.Detail, "a second GPU") || !strings.HasSuffix(run.Detail, "Xid 79") {
			t.Errorf("the run says %q", run.Detail)
		}
		run.Retries, run.EndedUnixMs = 1, 0
		if !Judge(run, factsOf(allocs{first, crashed, lostCard})).Resubmit {
			t.Errorf("after a retry and one card: got %v", run)
		}
	}
}
