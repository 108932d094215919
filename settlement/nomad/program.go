package nomad

import (
	"crypto/sha256"
	"fmt"

	"github.com/hashicorp/nomad/api"
)

// ProgramOf returns a hash of the image and command of a batch job that has one task, or "" for any other job.
func ProgramOf(job *api.Job) string {
	groups := present(job.TaskGroups)
	if valueOr(job.Type, "") != api.JobTypeBatch || len(groups) != 1 {
		return ""
	}
	tasks := present(groups[0].Tasks)
	if len(tasks) != 1 {
		return ""
	}
	config := tasks[0].Config
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q", config["image"], config["command"], config["args"])))
}
