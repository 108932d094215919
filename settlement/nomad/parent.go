package nomad

import "strings"

// ParentOf is the job that a job is a run of, by its name; "": none.
func ParentOf(job string) string {
	if parent, run, found := strings.CutLast(job, "/"); found && IsRun(run) {
		return parent
	}
	return ""
}

// IsRun reports whether the last part of a job's name is that of a dispatched or periodic run.
func IsRun(s string) bool {
	return strings.HasPrefix(s, "dispatch-") || strings.HasPrefix(s, "periodic-")
}
