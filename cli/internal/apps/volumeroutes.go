package apps

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/volume"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// resultsMount names a new volume for a run's local --out and --checkpoint. Its Path is "" if the run has neither.
func resultsMount(o *frame.JobOptions) (m volume.Mount, d destination) {
	m = volume.Mount{Name: newResultsName(), Mode: volume.Results}
	if isLocalDir(o.Out) {
		name := filepath.Base(o.Out)
		if !isPlainName(name) || "."+name == volume.CallSuffix {
			name = "results"
		}
		m.Name, m.Path, d.Out = m.Name+"."+name, "/"+bucket.Out, o.Out
	}
	d.WorkDir, _ = os.Getwd() // it only serves a hint
	d.HasBucketOut = bucket.IsURL(o.Out)
	if isLocalDir(o.Checkpoint) {
		m.Path, d.Checkpoint = "/"+bucket.Checkpoint, o.Checkpoint
	}
	return m, d
}

func newResultsName() string { return volume.ResultsPrefix + strings.ToLower(rand.Text()[:12]) }

// afterRun is called when an attached run has ended, with whether it has succeeded.
type afterRun func(hasSucceeded bool) error

// routeResults chooses the way of a run's /checkpoint and /out. A checkpoint must be committed together with the
// writable volumes (rule R1), so with those it goes through the region's bucket, as a detached run's does.
func routeResults(in *frame.Invocation, o *frame.JobOptions, serverAnswers bool) (afterRun, error) {
	writesVolumes := o.Mounts.AnySaved()
	m, d := resultsMount(o)
	isInRegion := o.Detach || writesVolumes && d.Checkpoint != ""
	canBeRescued := serverAnswers && o.MemoryMiB >= volumeMemoryMiB
	if name, isInside := localdirs.Within(d.Checkpoint, d.Out); isInside && name == "." {
		in.Hint("--out and --checkpoint are the same directory, so a result replaces a checkpoint file of the same name")
	}
	endTurn := func() {}
	if d.Checkpoint != "" {
		d.Local.Run = identify(in, o)
		if err := localdirs.ExpectResults(d.Checkpoint, d.Out); err != nil {
			return nil, frame.Invalidf("", "--checkpoint %q: %v", d.Checkpoint, err)
		}
	}
	if isDir(d.Checkpoint) {
		var err error
		endTurn, err = d.takeTurn(in)
		if err != nil {
			return nil, err
		}
		defer endTurn()
		// An --out inside the checkpoint is created next, and the checkpoint would no longer look empty.
		if err := localdirs.Share(d.Checkpoint).ResetIfEmptied(); err != nil {
			return nil, frame.Invalidf("", "--checkpoint %q: %v", d.Checkpoint, err)
		}
	}
	run := &endedRun{name: cmp.Or(o.Name, "the run"), mount: m, to: d}
	if m.Path == "" || !isInRegion {
		return routeDirectly(in, o, run, m.Path != "" && canBeRescued), nil
	}
	vs, err := dialVolumesOfRun(in, o)
	if err != nil {
		return nil, err
	}
	if writesVolumes && d.Checkpoint != "" {
		vs.warnOfUnfetched(d.Checkpoint)
	}
	for flag, dir := range map[string]string{bucket.Out: d.Out, bucket.Checkpoint: d.Checkpoint} {
		if dir == "" || o.Detach {
			continue
		}
		if err := os.MkdirAll(dir, 0o777); err != nil { // before anything is paid for
			return nil, frame.Invalidf("", "--%s %q: %v", flag, dir, err)
		}
	}
	if err := vs.prepareResults(o, m, &run.to, endTurn); err != nil {
		return nil, err
	}
	return func(hasSucceeded bool) error {
		in.CLI.Context = context.WithoutCancel(in.CLI.Context) // results arrive after Ctrl-C too
		run.hasSucceeded, run.mustHaveFiles = hasSucceeded, hasSucceeded
		return vs.fetchDirs(run, d.Out)
	}, nil
}

// routeDirectly is for an attached run whose client fetches its files from the host.
func routeDirectly(in *frame.Invocation, o *frame.JobOptions, run *endedRun, canBeRescued bool) afterRun {
	o.Local = &run.to.Local
	if canBeRescued {
		prepareRescue(in, o, run)
	}
	return func(hasSucceeded bool) error {
		wasRescued := run.mustHaveFiles
		if hasSucceeded && !wasRescued {
			_ = os.Remove(destinationFile(in, run.mount.Name)) // nothing will read it
		}
		return nil
	}
}

// warnOfUnfetched tells of an earlier run's checkpoint that a local directory hasn't got. It doesn't refuse the new run,
// because a sweep's runs may all start from one directory.
func (vs *volumes) warnOfUnfetched(checkpoint string) {
	dir, _ := filepath.Abs(checkpoint)
	all, _ := vs.list("") // the next step reports an error
	for _, v := range all.GetVolumes() {
		if !strings.HasPrefix(v.Name, volume.ResultsPrefix) || len(v.Snapshots) == 0 {
			continue
		}
		newest, d := v.Snapshots[0], recall(vs.in, v.Name)
		isRescue := d.Local.Alloc != "" // such a run writes no volumes
		if d.Checkpoint == dir && !isRescue && newest.LeaseId != 0 && !newest.Salvaged && d.Fetched != newest.Id {
			vs.in.Hint("--checkpoint lacks an earlier run's last checkpoint, so it may be older than the volumes: `joule wait` fetches that, and `joule retry` resumes from it")
			return
		}
	}
}

// leaseOf returns the lease of a run's allocation.
func leaseOf(in *frame.Invocation, job, alloc string) (uint64, error) {
	records, err := dialRuns(in)
	if err != nil {
		return 0, err
	}
	runs, err := records.current(job, false)
	if err != nil {
		return 0, err
	}
	for _, attempt := range runs[0].Attempts {
		if attempt.AllocId == alloc && attempt.LeaseId != 0 {
			return attempt.LeaseId, nil
		}
	}
	return 0, fmt.Errorf("the record of %s has no lease of allocation %s", job, alloc)
}

// regionHasBucket asks for a volume that doesn't exist yet. It gives up soon, because the run works without the bucket.
func regionHasBucket(in *frame.Invocation, o *frame.JobOptions, name string) bool {
	vs, err := dialVolumesOfRun(in, o)
	if err != nil {
		return false
	}
	ctx, cancel := context.WithTimeout(in.CLI.Context, time.Second)
	defer cancel()
	_, err = callVolumes(ctx, vs, volumeAPI.ListVolumes, &joulev1.ListVolumesRequest{Customer: vs.customer.Name, Name: name})
	return frame.ExitCode(err) == frame.ExitNotFound
}

// prepareRescue lets the host store the results that this process doesn't fetch in time, as when its machine sleeps (rule R3).
func prepareRescue(in *frame.Invocation, o *frame.JobOptions, run *endedRun) {
	o.Local.OnChange = func() { run.to.remember(in, run.mount.Name) }
	o.Local.Store()
	o.RescueVolume = run.mount.String()
	o.RegionHasBucket = regionHasBucket(in, o, run.mount.Name)
	o.FetchRescued = func(job, alloc string) error {
		run.mustHaveFiles = true
		in.CLI.Context = context.WithoutCancel(in.CLI.Context) // results arrive after Ctrl-C too
		vs, err := dialVolumesOfRun(in, o)
		if err != nil {
			return err
		}
		run.name = job
		run.rescuedBy, err = leaseOf(in, job, alloc)
		if err != nil {
			return err
		}
		err = vs.fetchDirs(run, run.to.Out)
		if errors.Is(err, errLinksSkipped) { // the next attempt resumes without them
			in.Hint("%s: %v", job, err)
		}
		return err
	}
}
