package runjudge

import (
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
)

const (
	// QueuedMeta is the key of a job's metadata that names the volumes for which a run waits.
	QueuedMeta = "joule_queued"
	// QueuedTarget is the target of the constraint that keeps such a run off all hosts. Its value names the volumes.
	QueuedTarget = "turn to write"
	// HeldMark is in the empty shortlist of a run that waits for its turn (rule R8).
	HeldMark = "joule:held"
	// SubmitterMeta and SubmittedMeta are the keys of a job's metadata in which the servers note who has submitted a run,
	// and when, in Unix nanoseconds. Nomad's own time changes with each version.
	SubmitterMeta, SubmittedMeta = "joule_submitter", "joule_submitted"
	// CappedMark is in a job's shortlist if its price cap rules out hosts that have room.
	CappedMark = "joule:capped"
)

// QueueReason says that a run waits for volumes, given their names; "" if there are none. It takes precedence over
// Nomad's reason, which stays that of the job's first evaluation.
func QueueReason(volumes string) string {
	if volumes == "" {
		return ""
	}
	return "it is in the queue of the runs that write volume " + volumes + ", at no cost"
}

// HeldReason is all that Nomad knows of a run that waits for its turn.
const HeldReason = "it waits for its turn, at no cost"

// RaiseCapAdvice follows the reason of a run whose price cap rules out hosts.
const RaiseCapAdvice = ". To raise the cap, stop the run, fetch any files with `joule wait`, and repeat it with a higher --max-hourly"

// IsHeld reports whether a job waits for its turn. Only the servers can write a shortlist.
func IsHeld(job *api.Job) bool {
	isHold := func(c *api.Constraint) bool {
		return c != nil && slices.Contains(strings.Split(c.RTarget, ","), HeldMark) && strings.HasPrefix(c.RTarget, "joule:")
	}
	return len(job.TaskGroups) == 1 && slices.ContainsFunc(job.TaskGroups[0].Constraints, isHold)
}

// SubmittedAt returns when a run's job was first submitted, or retried.
func SubmittedAt(job *api.Job) time.Time {
	ns, err := strconv.ParseInt(job.Meta[SubmittedMeta], 10, 64)
	if err != nil && job.SubmitTime != nil { // it is of release 0.7, or went straight to Nomad
		ns = *job.SubmitTime
	}
	return time.Unix(0, ns)
}

// CapAdvice returns a sentence to append to the reason why a run finds no host, or "" unless that is its price cap.
func CapAdvice(unplaced map[string]*api.AllocationMetric) string {
	for _, metric := range unplaced {
		for constraint := range metric.ConstraintFiltered {
			if strings.Contains(constraint, CappedMark) {
				return RaiseCapAdvice
			}
		}
	}
	return ""
}
