package runjudge

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/startcode"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

type allocs = []api.AllocationListStub

var (
	endedAt = time.Unix(2000, 0)
	killing = &api.TaskEvent{Type: api.TaskKilling}
)

// ended is an allocation whose task has started if its last event is a termination.
func ended(events ...*api.TaskEvent) api.AllocationListStub {
	state := &api.TaskState{State: "dead", Events: events}
	if events[len(events)-1].Type == api.TaskTerminated {
		state.StartedAt = time.Unix(1000, 0)
	}
	return api.AllocationListStub{ClientStatus: "failed", DesiredStatus: "run", ModifyTime: endedAt.UnixNano(), TaskStates: map[string]*api.TaskState{"main": state}}
}

func exit(code int) *api.TaskEvent { return &api.TaskEvent{Type: api.TaskTerminated, ExitCode: code} }

func finished(code int) *api.TaskEvent {
	return &api.TaskEvent{Type: api.TaskTerminated, ExitCode: code, Message: "stopped (code: finished)"}
}

func refused(why string) api.AllocationListStub {
	return ended(&api.TaskEvent{Type: api.TaskDriverFailure, DisplayMessage: why})
}

func stoppedByHost(why string) api.AllocationListStub {
	return ended(&api.TaskEvent{Type: api.TaskTerminated, Message: why})
}

func stoppedByNomad(a api.AllocationListStub, why string) api.AllocationListStub {
	a.DesiredStatus, a.DesiredDescription = "stop", why
	return a
}

func drained(a api.AllocationListStub) api.AllocationListStub {
	return stoppedByNomad(a, "alloc is being migrated")
}

func lost(a api.AllocationListStub) api.AllocationListStub {
	return stoppedByNomad(a, "alloc is lost since its node is down")
}

// factsOf describes a detached run's dead job, a day after its last allocation has ended.
func factsOf(list allocs) Facts {
	f := Facts{Job: Dead, Detached: true, TimeLimit: time.Hour, UsesBucket: true, Now: endedAt.Add(24 * time.Hour)}
	for i, a := range list {
		a.ID = fmt.Sprint(i)
		f.Allocs = append(f.Allocs, &a)
	}
	return f
}

func TestR5_OneEndAndOneExitCode(t *testing.T) {
	afterKill := func(code int, message string) api.AllocationListStub {
		return ended(&api.TaskEvent{Type: api.TaskTerminated, ExitCode: code, Message: message, Details: map[string]string{"oom_killed": "true"}})
	}
	needless, tooSmall := refused("its work has ended"), refused("0 left of its budget of 1 (code: cannot_pay)")
	for name, c := range map[string]struct {
		allocs     allocs
		leaseCause string
		want       string
	}{
		"success at a drain":             {allocs{drained(ended(exit(0))), needless}, "", "exited 0"},
		"a crash at a drain":             {allocs{drained(ended(exit(3))), needless}, "", "exited 3"},
		"the time limit at a drain":      {allocs{drained(ended(exit(124))), needless}, "", "time_limit 124"},
		"a drain during the delivery":    {allocs{drained(ended(killing, finished(3))), needless}, "", "exited 3"},
		"a stop during the delivery":     {allocs{stoppedByNomad(ended(killing, finished(0)), "")}, "", "exited 0"},
		"no money during the delivery":   {allocs{ended(finished(0))}, "no_money", "exited 0"},
		"two needless replacements":      {allocs{drained(ended(exit(0))), lost(ended(killing)), needless}, "", "exited 0"},
		"too small a budget":             {allocs{tooSmall}, "", "budget 6"},
		"too little of it after a move":  {allocs{lost(ended(killing, exit(0))), tooSmall}, "", "budget 6"},
		"a budget that is used up":       {allocs{stoppedByHost("stopped: used up")}, "budget", "budget 125"},
		"no money":                       {allocs{refused("too little (code: cannot_pay)")}, "", "no_money 125"},
		"an operator's stop, disguised":  {allocs{stoppedByHost("x (code: interrupted)")}, "stopped", "stopped 125"},
		"no image":                       {allocs{refused("no such image")}, "", "cant_start 1"},
		"out of memory":                  {allocs{afterKill(137, "OOM Killed")}, "", "out_of_memory 137"},
		"an exit after a kill":           {allocs{afterKill(3, "OOM Killed")}, "", "exited 3"},
		"the time limit after a kill":    {allocs{afterKill(124, "OOM Killed")}, "", "time_limit 124"},
		"a failed copy after a kill":     {allocs{afterKill(123, "OOM Killed")}, "", "incomplete 123"},
		"no money after a kill":          {allocs{afterKill(137, "stopped: no funds")}, "no_money", "no_money 125"},
		"a code that a shell takes as 0": {allocs{ended(nil, exit(256))}, "", "exited 125"},
	} {
		run, f := &joulev1.Run{}, factsOf(c.allocs)
		f.LeaseCauses = map[string]string{"0": c.leaseCause}
		v := Judge(run, f)
		if got := fmt.Sprint(run.Cause, " ", ExitCode(run)); got != c.want || v.Resubmit {
			t.Errorf("%s: got %s, resubmit %v; want %s", name, got, v.Resubmit, c.want)
		}
		if failure := EndingOf(run).Failure; (failure == "") != (ExitCode(run) == 0) {
			t.Errorf("%s: the notification says %q", name, failure)
		}
	}
}

func TestR4_ARunThatCanGoOnIsResubmitted(t *testing.T) {
	cutOff, restarted := ended(killing, exit(0)), stoppedByHost("the host restarted (code: interrupted)")
	for name, c := range map[string]struct {
		allocs allocs
		goesOn bool
	}{
		"a lost host is back":            {allocs{lost(cutOff)}, true},
		"it was lost during the start":   {allocs{lost(refused("allocation is to stop"))}, true},
		"its replacement was stopped":    {allocs{lost(cutOff), stoppedByNomad(cutOff, "alloc not needed due to job update")}, true},
		"its replacement couldn't start": {allocs{lost(cutOff), refused("no server answers")}, true},
		"a drain without room":           {allocs{drained(cutOff)}, true},
		"a shutdown without a drain":     {allocs{stoppedByHost(startcode.OwnersStop)}, true},
		"a restart after many moves":     {append(slices.Repeat(allocs{drained(cutOff)}, 20), restarted), true},
		"nine restarts":                  {slices.Repeat(allocs{restarted}, 9), true},
		"ten restarts":                   {slices.Repeat(allocs{restarted}, 10), false},
		"ten failed starts":              {append(allocs{lost(cutOff)}, slices.Repeat(allocs{refused("no such image")}, 10)...), false},
		"a full disk":                    {allocs{stoppedByHost("stopped: its disk is full")}, false},
	} {
		run, f := &joulev1.Run{}, factsOf(c.allocs)
		if v := Judge(run, f); v.Resubmit != c.goesOn || run.HasEnded() == c.goesOn {
			t.Errorf("%s: got %s, resubmit %v", name, run.State, v.Resubmit)
		}
		f.Detached = false
		if Judge(run, f).Resubmit || !run.HasEnded() {
			t.Errorf("%s: it goes on although its client is gone", name)
		}
		f.Detached = true
		if Judge(run, f).Resubmit {
			t.Errorf("%s: it goes on after its end was recorded", name)
		}
		f.Job = Withdrawn
		if Judge(&joulev1.Run{}, f).Resubmit {
			t.Errorf("%s: it goes on although it was stopped", name)
		}
	}
}

func TestWhatARunHasLost(t *testing.T) {
	cutOff := ended(killing, exit(0))
	const allSaved, someLost = "all saved at 2000000", "last saved at 1500; unsaved writes are lost; its host says: slow"
	for name, c := range map[string]struct {
		allocs   allocs
		reported int // so many attempts have reported a save
		want     string
	}{
		"no report":                 {allocs{ended(exit(0))}, 0, ""},
		"no report of a lost host":  {allocs{lost(cutOff)}, 0, ""},
		"the last report is lost":   {allocs{ended(exit(0))}, 1, allSaved},
		"the same after a crash":    {allocs{ended(exit(3))}, 1, allSaved + "; its host says: slow"},
		"the same after a kill":     {allocs{ended(exit(137))}, 1, "saved without a last checkpoint; the last whole save was at 1500; unsaved writes are lost; its host says: slow"},
		"a failed copy":             {allocs{ended(exit(123))}, 1, someLost},
		"a killed init":             {allocs{ended(&api.TaskEvent{Type: api.TaskTerminated, Signal: 9})}, 1, someLost},
		"a stop":                    {allocs{cutOff}, 1, someLost},
		"a loss and no new start":   {allocs{lost(cutOff), refused("no")}, 1, someLost},
		"a loss that was made good": {allocs{lost(cutOff), ended(exit(0))}, 2, allSaved},
		"a loss before any write":   {allocs{ended(exit(3)), lost(cutOff)}, 1, "last saved at 2000000"},
		"success on an older host":  {allocs{lost(cutOff), ended(exit(0))}, 1, "last saved at 1500"},
	} {
		run, f := &joulev1.Run{}, factsOf(c.allocs)
		f.Job = Withdrawn
		for i := range c.reported {
			run.Attempts = append(run.Attempts, &joulev1.RunAttempt{AllocId: fmt.Sprint(i), Files: &joulev1.RunFiles{SavedUnixMs: 1500, Detail: "slow"}})
		}
		for range 2 {
			Judge(run, f)
			if got := DescribeFiles(run.Files, func(ms int64) string { return fmt.Sprint(ms) }); got != c.want {
				t.Errorf("%s: got %q, want %q", name, got, c.want)
			}
			f.Allocs = nil // Nomad forgets them
		}
	}
}

func TestARunWithStandardInputFailsWithItsHost(t *testing.T) {
	for readsStdin, want := range map[bool]string{true: joulev1.RunCauseHostLost, false: joulev1.RunCauseStopped} {
		f, run := factsOf(allocs{lost(ended(killing, exit(0)))}), &joulev1.Run{}
		f.Job, f.ReadsStdin = Withdrawn, readsStdin
		Judge(run, f)
		if run.Cause != want {
			t.Errorf("got %s, want %s", run.Cause, want)
		}
	}
}

// The first attempt has saved its files at a drain. Its replacement has waited for a client that sleeps.
func TestR4_AnAttemptThatMissesItsClientLosesNothing(t *testing.T) {
	cutOff := ended(killing, exit(0))
	noClient := &api.TaskEvent{Type: api.TaskTerminated, Message: "no files (code: no_client)"}
	missed := ended(noClient)
	for name, c := range map[string]struct {
		second              api.AllocationListStub
		readsStdin, isAwake bool
		want                string
	}{
		"the client wakes":        {second: missed, isAwake: true, want: "waiting "},
		"the client is gone":      {second: missed, want: "stopped stopped"},
		"it is stopped meanwhile": {second: stoppedByNomad(ended(killing, noClient), ""), want: "stopped stopped"},
		"it is drained too":       {second: drained(ended(killing, noClient)), want: "stopped moved"},
		"standard input":          {second: missed, readsStdin: true, isAwake: true, want: "stopped moved"},
		"the client stops it":     {second: stoppedByNomad(cutOff, ""), readsStdin: true, want: "stopped moved"},
	} {
		f := factsOf(allocs{drained(cutOff), c.second})
		f.Detached, f.ReadsStdin = false, c.readsStdin
		if c.isAwake {
			f.Now = time.Time{}
		}
		run := &joulev1.Run{Attempts: []*joulev1.RunAttempt{
			{AllocId: "0", Files: &joulev1.RunFiles{Complete: true, SavedUnixMs: 7}}, {AllocId: "1", Files: &joulev1.RunFiles{}}}}
		v := Judge(run, f)
		if got := run.State + " " + run.Cause; got != c.want || v.Resubmit == run.HasEnded() {
			t.Errorf("%s: got %q, resubmit %v; want %q", name, got, v.Resubmit, c.want)
		}
		if run.Files.SavedUnixMs != 7 || run.Files.WritesLost || run.Files.Complete != run.HasEnded() || run.Attempts[1].Files.Complete {
			t.Errorf("%s: got %v, want the first attempt's files", name, run)
		}
	}
}

func TestR3_AStoppedRunLastsWhileItsDrainedTaskSaves(t *testing.T) {
	saving := drained(ended(killing, exit(0)))
	saving.ClientStatus = api.AllocClientStatusRunning
	f, run := factsOf(allocs{saving, stoppedByNomad(ended(killing), "")}), &joulev1.Run{}
	f.Job = Withdrawn
	if Judge(run, f).Alloc.ID != "0" || run.HasEnded() {
		t.Errorf("got %v, want the first attempt to go on", run)
	}
}

func TestAnIdleRunStaysStopped(t *testing.T) {
	for name, c := range map[string]struct {
		stopIdle         time.Duration
		leaseCause, want string
	}{
		"with the flag":              {time.Minute, "", "stopped idle 125: it was idle for 1m0s (--stop-idle)"},
		"a host's claim without it":  {0, "", "stopped stopped 125: anything"},
		"the servers stopped it too": {time.Minute, "no_money", "stopped no_money 125: anything"},
	} {
		run, f := &joulev1.Run{}, factsOf(allocs{stoppedByHost("stopped: anything (code: idle)")})
		f.StopIdle, f.LeaseCauses = c.stopIdle, map[string]string{"0": c.leaseCause}
		v := Judge(run, f)
		if got := fmt.Sprintf("%s %s %d: %s", run.State, run.Cause, ExitCode(run), EndingOf(run).Failure); got != c.want || v.Resubmit {
			t.Errorf("%s: got %q, resubmit %v; want %q", name, got, v.Resubmit, c.want)
		}
	}
}

func TestARunShowsAnIdleWarningWhileItHolds(t *testing.T) {
	warning := &api.TaskEvent{DisplayMessage: "soon", Details: map[string]string{"code": "idle_warning"}}
	withdrawal := &api.TaskEvent{Details: map[string]string{"code": "idle_withdrawn"}}
	for name, c := range map[string]struct {
		stopIdle time.Duration
		events   []*api.TaskEvent
		want     string
	}{
		"warned":           {time.Minute, []*api.TaskEvent{withdrawal, warning, nil}, "soon"},
		"used again":       {time.Minute, []*api.TaskEvent{warning, withdrawal}, ""},
		"without the flag": {0, []*api.TaskEvent{warning}, ""},
	} {
		state := &api.TaskState{State: "running", StartedAt: endedAt, Events: c.events}
		run, f := &joulev1.Run{}, factsOf(allocs{{ClientStatus: "running", TaskStates: map[string]*api.TaskState{"main": state}}})
		f.Job, f.StopIdle = Live, c.stopIdle
		Judge(run, f)
		if run.State != joulev1.RunRunning || run.Detail != c.want {
			t.Errorf("%s: got %s: %q, want %q", name, run.State, run.Detail, c.want)
		}
	}
}
