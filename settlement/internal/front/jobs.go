package front

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/internal/tenants"
	"github.com/joulecloud/joule/settlement/nomad"
)

// The checks of the calls that start tasks.

// ownJobID matches the IDs that customers may give. Nomad makes the others of jobID, for runs of a job.
var ownJobID = regexp.MustCompile(`^[^/]+(/run-[^/]+)?$`)

// admit applies the admission rules and the quota to a job that a customer has sent.
func (r *request) admit(job *api.Job, write api.WriteRequest) error {
	warnings, err := admission.Admit(job, r.Tenants.Policy)
	if err != nil {
		return err
	}
	more, err := admission.MakeStartable(job)
	if err != nil {
		return err
	}
	if !ownJobID.MatchString(*job.ID) || r.id != "" && r.id != *job.ID {
		return &admission.Refusal{Field: "ID", Why: "must have no slash, and be the one in the request's path (got " + strconv.Quote(*job.ID) + ")"}
	}
	if _, err := nomad.PriceCapOf(job); err != nil {
		return &admission.Refusal{Field: "job", Why: err.Error()}
	}
	if err := r.checkLocation(job); err != nil {
		return err
	}
	if job.Namespace != nil {
		if err := r.checkNamespace(*job.Namespace); err != nil {
			return err
		}
	}
	r.warn(append(warnings, more...)...)
	if err := r.warnOfRegion(job, write); err != nil {
		return err
	}
	job.Namespace, job.Region = &r.customer.Namespace, nil
	job.ParentID, job.Dispatched, job.Payload = nil, false, nil // only Nomad makes runs of a job
	quotaErr := r.checkQuota(job)                               // it brings the mirror of Nomad up to date
	if quotaErr != nil && !lacksFunds(quotaErr) {
		return quotaErr
	}
	if err := r.checkPlacement(job); err != nil {
		return err
	}
	return quotaErr
}

func (r *request) checkQuota(job *api.Job) (err error) {
	r.isNewRun, err = r.Queue.IsNewRun(r.in.Context(), job)
	if err != nil {
		return err
	}
	if r.isNewRun {
		return r.Tenants.CheckNewRun(r.in.Context(), r.customer, job)
	}
	return r.Tenants.CheckQuota(r.in.Context(), r.customer, job, false)
}

// checkLocation refuses a location that is invalid, or that an older server would ignore as leader.
func (f *Front) checkLocation(job *api.Job) error {
	if _, err := nomad.LocationOf(job.Meta); err != nil {
		return &admission.Refusal{Field: "job", Why: err.Error()}
	}
	if nomad.IsLocated(job) && !f.AllTakeLocations() {
		return refuse(http.StatusServiceUnavailable, "the operator must upgrade all settlement servers before --near and --country work")
	}
	return nil
}

func lacksFunds(err error) bool {
	refusal, ok := errors.AsType[*admission.Refusal](err)
	return ok && refusal.Funds
}

// editObject returns an editor of answers that are JSON objects.
func editObject(edit func(map[string]json.RawMessage) error) func([]byte) ([]byte, error) {
	return func(body []byte) ([]byte, error) {
		answer := map[string]json.RawMessage{}
		if err := json.Unmarshal(body, &answer); err != nil {
			return nil, err
		}
		if err := edit(answer); err != nil {
			return nil, err
		}
		return json.Marshal(answer)
	}
}

func register(r *request) error {
	var req api.JobRegisterRequest
	if err := r.decodeAll(&req); err != nil {
		return err
	}
	if err := admission.CheckPriority("eval-priority", req.EvalPriority, r.Tenants.Policy); err != nil {
		return err
	}
	if req.PreserveResources {
		return &admission.Refusal{Field: "preserve-resources", Why: "isn't supported"}
	}
	if req.PreserveCounts {
		if err := r.copyCounts(req.Job); err != nil {
			return err
		}
		req.PreserveCounts = false
	}
	if err := r.admit(req.Job, req.WriteRequest); err != nil {
		return err
	}
	if err := r.Enqueue(r.in.Context(), req.Job); err != nil {
		return err
	}
	if err := r.placeOrHold(req.Job); err != nil {
		return err
	}
	if err := r.guardChange(*req.Job.ID, req.Job); err != nil {
		return err
	}
	req.WriteRequest, req.PolicyOverride = api.WriteRequest{}, false
	r.path = "/v1/jobs" // in job/ID, Nomad could take the ID's end for another route
	return r.encode(req)
}

// placeOrHold leaves the placement of a held run to its turn.
func (r *request) placeOrHold(job *api.Job) error {
	isHeld, warning, err := r.Queue.Submit(r.in.Context(), job, r.caller, r.isNewRun)
	if warning != "" {
		r.warn(warning)
	}
	if isHeld || err != nil {
		return err
	}
	return r.Market.Place(r.in.Context(), job)
}

// copyCounts does what PreserveCounts asks of Nomad, so that the quota sees the counts that will apply.
func (r *request) copyCounts(job *api.Job) error {
	warnings, err := admission.Convert(job, r.Tenants.Policy)
	if err != nil {
		return err
	}
	r.warn(warnings...)
	if err := admission.Check(job, r.Tenants.Policy); err != nil {
		return err
	}
	var stored api.Job
	err = r.read("/v1/job/"+url.PathEscape(*job.ID), nil, &stored)
	if err != nil && tenants.StatusOf(err) != http.StatusNotFound {
		return err
	}
	for _, old := range stored.TaskGroups {
		for _, group := range job.TaskGroups {
			if group.Name != nil && *group.Name == *old.Name {
				group.Count = old.Count
			}
		}
	}
	return nil
}

func plan(r *request) error {
	var req api.JobPlanRequest
	if err := r.decodeAll(&req); err != nil {
		return err
	}
	err := r.admit(req.Job, req.WriteRequest)
	if lacksFunds(err) { // a plan costs nothing
		r.warn("Joule would refuse the job: " + err.Error())
	} else if err != nil {
		return err
	}
	if err := r.Market.PlaceForPlan(r.in.Context(), req.Job); err != nil {
		return err
	}
	req.WriteRequest, req.PolicyOverride = api.WriteRequest{}, false
	return r.encode(req)
}

func validate(r *request) error {
	var req api.JobValidateRequest
	if err := r.decodeAll(&req); err != nil {
		return err
	}
	if err := r.admit(req.Job, req.WriteRequest); err != nil {
		return err
	}
	req.WriteRequest = api.WriteRequest{}
	return r.encode(req)
}

func deregister(r *request) error {
	for _, text := range r.query["eval_priority"] {
		priority, _ := strconv.Atoi(text) // Nomad refuses what is no number
		if err := admission.CheckPriority("eval-priority", priority, r.Tenants.Policy); err != nil {
			return err
		}
	}
	if err := r.guardStop(r.id); err != nil {
		return err
	}
	return r.finishBeforePurge()
}

// admitStored is admit for a job that Nomad has already. It may have come with a Nomad token.
func (r *request) admitStored(job *api.Job, another bool) error {
	if err := admission.Check(job, r.Tenants.Policy); err != nil {
		return err
	}
	if err := admission.CheckGuarded(job); err != nil {
		return err
	}
	if another && admission.MayReachUnguardedClient(job) && r.someHostIsUnguarded() {
		return &admission.Refusal{Field: "job", Why: "this version could put its templates or files on a host that isn't protected yet: submit its file again"}
	}
	return r.Tenants.CheckQuota(r.in.Context(), r.customer, job, another)
}

// readJob reads the request's job, or a part of it such as "/versions".
func (r *request) readJob(part string, into any) error {
	err := r.read("/v1/job/"+url.PathEscape(r.id)+part, nil, into)
	if tenants.StatusOf(err) == http.StatusNotFound {
		return refuse(http.StatusNotFound, "job not found")
	}
	return err
}

func dispatch(r *request) error {
	var req api.JobDispatchRequest
	if err := r.decodeAll(&req); err != nil {
		return err
	}
	if err := admission.CheckPriority("priority", req.Priority, r.Tenants.Policy); err != nil {
		return err
	}
	if strings.Contains(req.IdPrefixTemplate, "/") { // no route would reach the run
		return &admission.Refusal{Field: "id-prefix-template", Why: fmt.Sprintf("must have no slash (got %.64q)", req.IdPrefixTemplate)}
	}
	var run api.Job
	if err := r.readJob("", &run); err != nil {
		return err
	}
	for key, value := range req.Meta { // admission has rules for some keys
		run.SetMeta(key, value)
	}
	if _, err := nomad.PriceCapOf(&run); err != nil {
		return &admission.Refusal{Field: "meta", Why: err.Error()}
	}
	if _, err := nomad.LocationOf(run.Meta); err != nil {
		return &admission.Refusal{Field: "meta", Why: err.Error()}
	}
	if err := r.admitStored(&run, true); err != nil {
		return err
	}
	return r.encode(req)
}

// forceRun checks a forced run of a periodic job.
func forceRun(r *request) error {
	var job api.Job
	if err := r.readJob("", &job); err != nil {
		return err
	}
	return r.admitStored(&job, true)
}

func revert(r *request) error {
	var req struct {
		JobID               string
		JobVersion          uint64
		EnforcePriorVersion *uint64
	}
	if err := r.decode(&req); err != nil {
		return err
	}
	var history api.JobVersionsResponse
	if err := r.readJob("/versions", &history); err != nil {
		return err
	}
	for _, job := range history.Versions {
		if *job.Version != req.JobVersion {
			continue
		}
		if err := r.admitStored(job, false); err != nil {
			return err
		}
		if err := r.guardChange(r.id, job); err != nil {
			return err
		}
		return r.encode(req)
	}
	return refuse(http.StatusNotFound, "job %q has no version %d", r.id, req.JobVersion)
}

func scale(r *request) error {
	var req api.ScalingRequest
	if err := r.decodeAll(&req); err != nil {
		return err
	}
	req.WriteRequest, req.PolicyOverride = api.WriteRequest{}, false
	if req.Count == nil { // only an event
		return r.encode(req)
	}
	var job api.Job
	if err := r.readJob("", &job); err != nil {
		return err
	}
	group := job.LookupTaskGroup(req.Target["Group"])
	if group == nil {
		return refuse(http.StatusBadRequest, "job %q has no group %.64q", r.id, req.Target["Group"])
	}
	if *req.Count == 0 {
		if err := r.guardStop(r.id); err != nil {
			return err
		}
	}
	if *req.Count > int64(*group.Count) {
		group.Count = new(int(*req.Count))
		if err := r.admitStored(&job, false); err != nil {
			return err
		}
	}
	return r.encode(req)
}
