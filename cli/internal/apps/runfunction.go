package apps

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/events"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/nomad"
)

// This file has what runs do for the Python library's .spawn() alone. See docs/internals/functions.md.

// callResultFile is in /out.
const callResultFile = ".joule-result"

// prepareCall gives a run /out and /checkpoint in the region's bucket. They belong to no directory of this machine.
func prepareCall(in *frame.Invocation, o *frame.JobOptions) {
	o.Env[jobspec.FunctionVariable] = "1"
	o.Env[jobspec.FunctionFactsVariable] = in.CLI.String(functionFlag)
	o.KeepOutput = true
	o.ResultDirs = []string{bucket.Out, bucket.Checkpoint}
	o.Mounts = append(o.Mounts, volume.Mount{Name: newResultsName() + volume.CallSuffix, Path: "/" + bucket.Checkpoint, Mode: volume.Results})
}

func isCall(m volume.Mount) bool { return strings.HasSuffix(m.Name, volume.CallSuffix) }

// describeCall tells the library of the function that a run calls. The facts come from the job, which no host can change.
func (r *runRecords) describeCall(name string) error {
	r.id = r.in.CLI.String(functionFlag)
	runs, err := r.current(name, true)
	if err != nil {
		return err
	}
	facts := functionFactsOf(runs[0])
	if facts == "" {
		return frame.Invalidf("", "%s is a run that .spawn() didn't start", name)
	}
	r.in.Events.Emit(events.Function, events.Fields{"facts": facts, "has_ended": runs[0].HasEnded()})
	return nil
}

func functionFactsOf(run *joulev1.Run) string {
	var job api.Job
	if json.Unmarshal([]byte(run.NomadJob), &job) != nil || len(job.TaskGroups) == 0 || len(job.TaskGroups[0].Tasks) == 0 {
		return ""
	}
	return nomad.EnvText(job.TaskGroups[0].Tasks[0].Env[jobspec.FunctionFactsVariable])
}

// fetchCall copies a call's /out into dir, or for the library only its result. The volume may expire once all of
// /out has been fetched (rule V2).
func fetchCall(in *frame.Invocation, run *endedRun, dir string) error {
	if dir == "" {
		in.Hint("%s: its result and files stay until Python's get() or --out DIR fetches them", run.name)
		return nil
	}
	vs, err := dialVolumes(in)
	if err != nil {
		return err
	}
	last, _, err := vs.snapshotsOf(run)
	if last == nil {
		return err
	}
	skipped := ""
	files := &volume.Copy{Dir: dir, Under: bucket.Out, Skip: func(name string) bool {
		isSkipped := in.CLI.IsSet(functionFlag) && name != callResultFile
		if isSkipped {
			skipped = cmp.Or(skipped, name)
		}
		return isSkipped
	}}
	_, err = vs.get(run.at(last), files)
	if skipped != "" {
		in.Hint("%s has files in /out, such as %.100q: `joule wait %[1]s --out DIR` fetches them", run.name, skipped)
	} else if !lacksFiles(err) {
		vs.confirmFetch(run.mount.Name, last)
	}
	return err
}
