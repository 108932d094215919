package admission

import (
	"slices"

	"github.com/hashicorp/nomad/api"
)

// keepDataMeta makes a host move the data of a group's last allocation into its next one. The host can't tell a
// stopped allocation from one whose task is about to restart, so two allocations must never share a host.
const keepDataMeta = "joule_keep_data"

func keepsData(job *api.Job, group *api.TaskGroup) bool {
	if job.Meta[keepDataMeta] == "true" || group.Meta[keepDataMeta] == "true" {
		return true
	}
	return slices.ContainsFunc(group.Tasks, func(task *api.Task) bool { return task != nil && task.Meta[keepDataMeta] == "true" })
}

// separatesHosts reports whether a constraint allows only one allocation per host.
func separatesHosts(c *api.Constraint) bool {
	switch value(c).Operand {
	case api.ConstraintDistinctHosts:
		return c.RTarget == "" || c.RTarget == "true"
	case api.ConstraintDistinctProperty:
		return c.RTarget == "" || c.RTarget == "1"
	}
	return false
}
