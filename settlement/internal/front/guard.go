package front

import (
	"net/http"
	"net/url"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/internal/tenants"
)

// confirmParameter must name the job in a call that would stop all tasks of a group, if the job keeps data.
const confirmParameter = "joule_confirm"

// guardStop refuses to stop all tasks of such a job without that confirmation.
func (r *request) guardStop(id string) error { return r.guardChange(id, &api.Job{}) }

// guardChange is guardStop for a call that replaces the job with next.
func (r *request) guardChange(id string, next *api.Job) error {
	var job api.Job
	err := r.read("/v1/job/"+url.PathEscape(id), nil, &job)
	if tenants.StatusOf(err) == http.StatusNotFound {
		return nil
	}
	if err != nil {
		return err
	}
	if !admission.KeepsData(&job) || !endsGroup(&job, next) || r.query.Get(confirmParameter) == id {
		return nil
	}
	return refuse(http.StatusConflict, "nothing was stopped: the tasks of %[1]s have the only copies of its latest data. "+
		"`joule db stop %[1]s` keeps the data, and `joule db destroy %[1]s --confirm %[1]s` deletes it", id)
}

// endsGroup reports whether replacing stored with next would end all tasks of a group.
func endsGroup(stored, next *api.Job) bool {
	kept := groupsWithTasks(next)
	return slices.ContainsFunc(groupsWithTasks(stored), func(name string) bool { return !slices.Contains(kept, name) })
}

// groupsWithTasks returns the names of the groups that ask for any task.
func groupsWithTasks(job *api.Job) (names []string) {
	if job.Stop != nil && *job.Stop {
		return nil
	}
	for _, group := range job.TaskGroups {
		if group.Name != nil && (group.Count == nil || *group.Count > 0) {
			names = append(names, *group.Name)
		}
	}
	return names
}
