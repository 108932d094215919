package server

import (
	"strings"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Nomad runs each dispatch of a parameterized job, and each turn of a periodic one, as a
// job of its own: PARENT/dispatch-… or PARENT/periodic-…. All runs share one budget,
// which the ledger keeps per job. So leases are stored under the parent, with the run's
// name in front of the group's.

// terms returns the job and group names under which the ledger stores a task.
func terms(t *nomad.Task) (job, group string) {
	run, ok := strings.CutPrefix(t.Job, t.Parent+"/")
	if t.Parent == "" || !ok || !nomad.IsRun(run) {
		return t.Job, t.Group
	}
	return t.Parent, run + "/" + t.Group
}

// jobOf returns a lease's job and group as Nomad has them.
func jobOf(job, group string) (string, string) {
	run, of, ok := strings.Cut(group, "/")
	if !ok || !nomad.IsRun(run) {
		return job, group
	}
	return job + "/" + run, of
}

// ofJob reports whether a lease is of a job, of one of its runs, or has it as its label; "" is any job.
func ofJob(want string, v *ledger.Lease) bool {
	if want == "" || want == v.Job || nomad.HasLabel(v.Job, want) {
		return true
	}
	job, _ := jobOf(v.Job, v.Group)
	run, ok := strings.CutPrefix(job, want+"/")
	return job == want || ok && nomad.IsRun(run)
}
