package nomad

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/runjudge"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// The keys of a job's metadata that `joule run` sets.
const (
	RunMeta      = "joule_run"      // tells runs of one name apart
	DetachedMeta = "joule_detached" // no client follows the run, so its customer is notified when it ends
	RetriesMeta  = "joule_retries"  // counts the uses of `joule retry`
)

// EndedRun is a detached run that has ended.
type EndedRun struct {
	Job, ID string
	Alloc   string // its last; "": it never had one
	At      time.Time
	Began   bool   // its task had started
	Failure string // "": its command ended with exit code 0
}

// EndedRuns returns those of a namespace, with two calls however many there are. Nomad forgets them after some hours.
//
// Deprecated: RunService has the runs' records, which also know the ledger and earlier attempts.
func (c *Client) EndedRuns(ctx context.Context, namespace string) (runs []EndedRun, _ error) {
	ctx, cancel := context.WithTimeout(ctx, c.timeout)
	defer cancel()
	withMeta := &api.JobListOptions{Fields: &api.JobListFields{Meta: true}}
	jobs, _, err := c.api.Jobs().ListOptions(withMeta, (&api.QueryOptions{Namespace: namespace, Filter: `Status == "dead"`}).WithContext(ctx))
	if err != nil {
		return nil, callError(err, "list jobs")
	}
	jobs = slices.DeleteFunc(jobs, func(j *api.JobListStub) bool { return j.Meta[DetachedMeta] == "" })
	if len(jobs) == 0 {
		return nil, nil
	}
	allocs, _, err := c.api.Allocations().List((&api.QueryOptions{Namespace: namespace}).WithContext(ctx))
	if err != nil {
		return nil, callError(err, "list allocations")
	}
	byJob := map[string][]*api.AllocationListStub{}
	for _, a := range allocs {
		byJob[a.JobID] = append(byJob[a.JobID], a)
	}
	for _, j := range jobs {
		run := judgeDeadJob(j, byJob[j.ID])
		if run.HasEnded() {
			runs = append(runs, EndedRun(runjudge.EndingOf(run)))
		}
	}
	return runs, nil
}

// judgeDeadJob judges by the allocations of the newest version that has any, since older ones may be another run's.
func judgeDeadJob(j *api.JobListStub, allocs []*api.AllocationListStub) *joulev1.Run {
	facts := runjudge.Facts{Job: runjudge.Dead, Now: time.Now()}
	if j.Stop {
		facts.Job = runjudge.Withdrawn
	}
	slices.SortFunc(allocs, func(a, b *api.AllocationListStub) int { return cmp.Compare(a.CreateIndex, b.CreateIndex) })
	for _, a := range allocs {
		if a.JobVersion == allocs[len(allocs)-1].JobVersion {
			facts.Allocs = append(facts.Allocs, a)
		}
	}
	run := &joulev1.Run{Name: j.ID, Id: j.Meta[RunMeta]}
	runjudge.Judge(run, facts)
	return run
}
