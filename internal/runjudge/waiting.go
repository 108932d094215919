package runjudge

import (
	"strings"

	"github.com/hashicorp/nomad/api"
)

const (
	// QueuedMeta is the key of a job's metadata that names the volumes for which a run waits.
	QueuedMeta = "joule_queued"
	// QueuedTarget is the target of the constraint that keeps such a run off all hosts. Its value names the volumes.
	QueuedTarget = "turn to write"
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

// CapAdvice returns a sentence to append to the reason why a run finds no host, or "" unless that is its price cap.
func CapAdvice(unplaced map[string]*api.AllocationMetric) string {
	for _, metric := range unplaced {
		for constraint := range metric.ConstraintFiltered {
			if strings.Contains(constraint, CappedMark) {
				return ". To raise the cap, stop the run, fetch any files with `joule wait`, and repeat it with a higher --max-hourly"
			}
		}
	}
	return ""
}
