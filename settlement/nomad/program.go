package nomad

import (
	"crypto/sha256"
	"fmt"

	"github.com/hashicorp/nomad/api"
)

// HasInputMeta marks a batch job that gets files or a standard input, which may differ between runs of one program.
const HasInputMeta = "joule_has_input"

// ProgramOf returns a hash of the image, command and environment of a batch job that has one task, or "" for any other job.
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
	return fmt.Sprintf("%.16x", sha256.Sum256(fmt.Appendf(nil, "%q %q %q %q", config["image"], config["command"], config["args"], tasks[0].Env)))
}
