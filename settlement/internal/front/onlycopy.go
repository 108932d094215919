package front

import (
	"net/http"
	"net/url"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/tenants"
)

// A job whose metadata has onlyCopyMeta = "true" has data that ends with its tasks. A call that would stop them
// all must name the job in confirmParameter.
const (
	onlyCopyMeta     = "joule_only_copy"
	confirmParameter = "joule_confirm"
)

// guardOnlyCopy refuses to stop all tasks of such a job without that confirmation.
func (r *request) guardOnlyCopy(id string) error {
	var job api.Job
	err := r.read("/v1/job/"+url.PathEscape(id), nil, &job)
	if tenants.StatusOf(err) == http.StatusNotFound {
		return nil
	}
	if err != nil {
		return err
	}
	if job.Meta[onlyCopyMeta] != "true" || !hasTasks(&job) || r.query.Get(confirmParameter) == id {
		return nil
	}
	return refuse(http.StatusConflict, "nothing was stopped: the tasks of %[1]s have the only copies of its data. "+
		"`joule db backup %[1]s --bucket URL` makes a stop safe, and `joule db destroy %[1]s --confirm %[1]s` deletes the data", id)
}

// hasTasks reports whether a job asks for any task.
func hasTasks(job *api.Job) bool {
	if job.Stop != nil && *job.Stop {
		return false
	}
	for _, group := range job.TaskGroups {
		if group.Count == nil || *group.Count > 0 {
			return true
		}
	}
	return false
}
