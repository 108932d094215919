package front

import (
	"net/http"
	"net/url"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/tenants"
)

// A job whose metadata has guardMeta = "true" is a database of `joule db`: its tasks have commits that no backup
// has. A call that would stop them all must name the job in confirmParameter.
const (
	guardMeta        = "joule_guard"
	confirmParameter = "joule_confirm"
)

// guardStop refuses to stop all tasks of such a job without that confirmation.
func (r *request) guardStop(id string) error {
	var job api.Job
	err := r.read("/v1/job/"+url.PathEscape(id), nil, &job)
	if tenants.StatusOf(err) == http.StatusNotFound {
		return nil
	}
	if err != nil {
		return err
	}
	if job.Meta[guardMeta] != "true" || !hasTasks(&job) || r.query.Get(confirmParameter) == id {
		return nil
	}
	return refuse(http.StatusConflict, "nothing was stopped: the tasks of %[1]s have the only copies of its latest data. "+
		"`joule db stop %[1]s` keeps the data, and `joule db destroy %[1]s --confirm %[1]s` deletes it", id)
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
