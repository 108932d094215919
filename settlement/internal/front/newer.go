package front

import (
	"net/http"
	"regexp"
	"strconv"

	"github.com/hashicorp/nomad/api"
)

// The calls of nomad CLIs that are newer than Nomad 1.6.

// nilFilters are the filters with which the CLI finds the job for `job dispatch` and `job periodic force`.
// Nomad can't parse "is not nil" before 1.11.3, so the front applies that part.
var nilFilters = map[string]struct {
	rest string // the part that Nomad applies
	keep func(api.JobListStub) bool
}{
	`ParentID == "" and ParameterizedJob is not nil`: {`ParentID == ""`, func(job api.JobListStub) bool { return job.ParameterizedJob }},
	`Periodic is not nil`:                            {"", func(job api.JobListStub) bool { return job.Periodic }},
}

func listJobs(r *request) error {
	filter, found := nilFilters[r.query.Get("filter")]
	if !found {
		return nil
	}
	r.query.Set("filter", filter.rest)
	r.query.Del("per_page") // the first page may have no match, and the CLI reads no other
	r.editAnswer = keepOnly(filter.keep)
	return nil
}

var allocationID = regexp.MustCompile(`^` + uuid + `$`)

func listActions(r *request) error { return r.needNomad("actions", "1.7.0") }

// runAction checks `nomad action`, which is an exec of a command that the job names.
func runAction(r *request) error {
	r.id = r.query.Get("allocID")
	if !allocationID.MatchString(r.id) {
		return refuse(http.StatusBadRequest, "allocID: must be an allocation's ID (got %.64q)", r.id)
	}
	if err := own("allocation")(r); err != nil {
		return err
	}
	return listActions(r)
}

// Nomad never collects a tagged version or its job, so tags need limits.
const (
	tagsMax       = 20   // of one job
	taggedJobsMax = 1000 // with more jobs than this, stopped ones included, a customer can add no tag
)

// untagVersion must not reach an older Nomad, which would take the whole path for a job's ID.
func untagVersion(r *request) error { return r.needNomad("tags", "1.9.0") }

func tagVersion(r *request) error {
	if err := untagVersion(r); err != nil {
		return err
	}
	var jobs []struct{}
	withoutRuns := map[string]string{"filter": `"/" not in ID`, "per_page": strconv.Itoa(taggedJobsMax + 1)}
	if err := r.read("/v1/jobs", withoutRuns, &jobs); err != nil {
		return err
	}
	if len(jobs) > taggedJobsMax {
		return refuse(http.StatusBadRequest, "you can tag versions only while you have at most %d jobs: purge stopped ones", taggedJobsMax)
	}
	var history api.JobVersionsResponse
	if err := r.readJob("/versions", &history); err != nil {
		return err
	}
	tags := 0
	for _, version := range history.Versions {
		if version.VersionTag != nil {
			tags++
		}
	}
	if tags >= tagsMax {
		return refuse(http.StatusBadRequest, "job %q has %d tags, which is the limit", r.id, tags)
	}
	return passOn[struct {
		Version     uint64
		Latest      bool
		Description string
	}](r)
}
