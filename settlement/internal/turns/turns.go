// Package turns decides in which order waiting runs get room on hosts (rule R8). It uses no I/O and no clock, so the
// servers and the simulation of a lab call the same function.
//
// Room goes first to the customer who uses least of it now, and within a customer to the oldest run. A run that doesn't fit
// is passed by those that do, but the first such run keeps one host's room for itself. Nothing that runs is ever stopped.
package turns

import (
	"cmp"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Stage says where a job waits for room.
type Stage int

// The stages, in their order of precedence.
const (
	Scheduling Stage = iota // a run that Nomad is about to place
	Replacing               // a service for which Nomad has found no room
	Resuming                // a run that has had its turn, and for which Nomad has found no room
	Queued                  // a run that waits for its turn
)

// Job is a job that waits for room.
type Job struct {
	nomad.JobID
	Stage     Stage
	Submitted time.Time
	Need      *nomad.Need
	Demand    admission.Room
	// Suits has the places in Input.Hosts of the hosts on which it could run once they have room, best first.
	Suits        []int
	AwaitsVolume bool
	// Shape is the same for jobs with the same Need, namespace and Suits.
	Shape string
}

// Team is a customer.
type Team struct {
	Used  admission.Room   // by all its jobs but the queued ones
	Quota *admission.Quota // nil: its runs don't wait for a quota
}

// Input is all that Order knows.
type Input struct {
	Now   time.Time
	Hosts []*nomad.Node // with their free room
	Jobs  []*Job
	Teams map[string]Team      // by namespace
	Kept  map[nomad.JobID]Kept // of the previous result; it may be nil
	// LastHadGPUs says whether the run that started last has GPUs.
	LastHadGPUs bool
	// Outlook describes one of the hosts. Order calls it only to choose a host whose room is kept.
	Outlook func(*nomad.Node) Outlook
}

// Wait says why a queued run doesn't start.
type Wait int

// The reasons to wait.
const (
	Starts    Wait = iota // it doesn't wait
	ForRoom               // the hosts that suit it are busy, or kept for a run ahead of it
	ForQuota              // its customer's earlier jobs use the quota
	ForVolume             // an earlier run writes one of its volumes
	ForHost               // no host suits it
)

// Turn is what becomes of a queued run.
type Turn struct {
	*Job
	Wait Wait
	// Place counts from 1; 0: it has none. Runs with and without GPUs are counted apart, and those that wait for a quota
	// only within their customer.
	Place int

	// share is how much of the hosts its customer uses now, and laterShare how much once its older runs have started.
	share, laterShare float64
	rank              int // goes before the shares
}

// Result is the order of the queued runs.
type Result struct {
	Turns []*Turn
	// Next starts now; nil: none can. The runs after it need a new order, since its customer then uses more.
	Next *Turn
	// Barred names the hosts on which Next would take room that is kept for a job ahead of it.
	Barred []string
	Kept   map[nomad.JobID]Kept
}

// Order decides which queued run starts next, and why the others wait. It changes nothing in its input.
func Order(in *Input) *Result {
	jobs := slices.Clone(in.Jobs)
	slices.SortFunc(jobs, byAge)
	lines, result := newLines(in), &Result{}
	var contenders []*Turn
	for _, job := range jobs {
		turn := lines.add(job)
		turn.rank = in.rankOf(job)
		if turn.Wait == ForRoom {
			contenders = append(contenders, turn)
		}
		if job.Stage == Queued {
			result.Turns = append(result.Turns, turn)
		}
	}

	hosts := newHosts(in)
	for _, turn := range sorted(contenders, func(t *Turn) float64 { return t.share }) {
		if hosts.offer(turn.Job) {
			turn.Wait = Starts
			result.Next, result.Barred = turn, hosts.barred(turn.Job)
			break
		}
	}
	result.Kept = hosts.kept

	places := map[bool]int{}
	for _, turn := range sorted(contenders, func(t *Turn) float64 { return t.laterShare }) {
		if turn.Stage == Queued && turn.Wait == ForRoom {
			places[turn.Demand.GPUs > 0]++
			turn.Place = places[turn.Demand.GPUs > 0]
		}
	}
	return result
}

// rankOf says which jobs go first, whatever their customers use.
func (in *Input) rankOf(job *Job) int {
	hasGPUs := job.Demand.GPUs > 0
	switch {
	case job.Stage != Queued:
		return int(job.Stage)
	case in.Kept[job.JobID].WasPassed: // it would otherwise lose its kept room again and again
		return int(Queued)
	case hasGPUs != in.LastHadGPUs: // both kinds need CPU, and their shares can't be compared, so they alternate
		return int(Queued) + 1
	}
	return int(Queued) + 2
}

// sorted orders turns by their rank and a share, and otherwise keeps their order.
func sorted(turns []*Turn, share func(*Turn) float64) []*Turn {
	return slices.SortedStableFunc(slices.Values(turns), func(a, b *Turn) int {
		return cmp.Or(cmp.Compare(a.rank, b.rank), cmp.Compare(share(a), share(b)))
	})
}

// byAge breaks ties by name. Otherwise two runs of one age could swap places from one order to the next, and take each
// other's kept host.
func byAge(a, b *Job) int {
	return cmp.Or(a.Submitted.Compare(b.Submitted), cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.ID, b.ID))
}
