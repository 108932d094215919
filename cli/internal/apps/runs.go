package apps

import (
	"fmt"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// findRuns returns the runs that the first argument names. Without any, the caller looks for an app, and reports
// the error that this may have met.
func findRuns(in *frame.Invocation) (runs []*api.JobListStub) {
	_ = withNomad(in, func(_ string, nomad *app.Client) (err error) {
		runs, err = nomad.Runs(in.CLI.Context, in.Arg(0))
		return err
	})
	return runs
}

// unfinished returns the names of the runs that run or wait.
func unfinished(runs []*api.JobListStub) (names []string) {
	for _, run := range runs {
		if !run.Stop && run.Status != "dead" {
			names = append(names, run.ID)
		}
	}
	return names
}

// betweenAttempts returns the names of the runs whose dead jobs are about to be submitted again (rule R4).
func betweenAttempts(jobs []*api.JobListStub, records []*joulev1.Run) (names []string) {
	for _, job := range jobs {
		goesOn := slices.ContainsFunc(records, func(run *joulev1.Run) bool { return run.Name == job.ID && !run.HasEnded() })
		if !job.Stop && job.Status == "dead" && goesOn {
			names = append(names, job.ID)
		}
	}
	return names
}

func stopRuns(in *frame.Invocation, runs []*api.JobListStub) error {
	names := unfinished(runs)
	if len(names) < len(runs) {
		if server, err := dialRuns(in); err == nil { // servers without records resubmit nothing
			records, _ := server.current(in.Arg(0), false)
			names = append(names, betweenAttempts(runs, records)...)
		}
	}
	unlabelled := func(name string) bool { return !nomad.HasLabel(name, in.Arg(0)) }
	if len(names) > 1 && slices.ContainsFunc(names, unlabelled) {
		return frame.Invalidf("", "%s names %d runs that don't share it as their label: choose one of %s", in.Arg(0), len(names), someOf(names))
	}
	return withNomad(in, func(_ string, nomad *app.Client) error {
		for _, name := range names {
			if err := nomad.Stop(in.CLI.Context, name, false); err != nil {
				return err
			}
		}
		out := app.Outcome{App: in.Arg(0), State: "stopped", Changes: []app.Change{}, Summary: in.Arg(0) + " has ended already"}
		if len(names) > 0 {
			out.Summary = fmt.Sprintf("stopped %s", someOf(names))
		}
		return printOutcome(in, out)
	})
}

func withRunsTask(in *frame.Invocation, runs []*api.JobListStub, do func(*app.Client, app.Session) error) error {
	names := unfinished(runs)
	if len(names) == 0 {
		return frame.Failf(frame.ExitConflict, "`joule logs "+in.Arg(0)+"` shows a detached run's output", "%s has ended", in.Arg(0))
	}
	if len(names) > 1 {
		return frame.Invalidf("", "%s names %d runs: choose one of %s", in.Arg(0), len(names), someOf(names))
	}
	return withNomad(in, func(_ string, nomad *app.Client) error {
		alloc, err := nomad.RunningAllocation(in.CLI.Context, names[0])
		if err != nil {
			return err
		}
		if alloc == "" {
			return frame.Failf(frame.ExitUnavailable, "`joule apps "+names[0]+"` says why", "%s isn't running yet", names[0])
		}
		return do(nomad, app.Session{Allocation: alloc, Task: "main"})
	})
}
