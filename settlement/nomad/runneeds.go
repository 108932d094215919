package nomad

import (
	"encoding/json"
	"time"

	"github.com/hashicorp/nomad/api"
)

// RunNeeds is what a job of `joule run` asks of its task's init.
type RunNeeds struct {
	TimeLimit   time.Duration `json:"time_limit_ns"`
	StopIdle    time.Duration `json:"stop_idle_ns"`
	NeedsClient bool          `json:"await_start"` // `joule run` passes it files or standard input
	ReadsStdin  bool          `json:"stdin"`
	UsesBucket  bool          `json:"-"`
}

// NeedsOfRun reads the init's configuration from a job that Nomad has accepted.
func NeedsOfRun(job *api.Job) (needs RunNeeds) {
	_ = json.Unmarshal([]byte(job.TaskGroups[0].Tasks[0].Env["JOULE_BATCH_INIT"]), &needs) // without it, the run needs nothing
	needs.UsesBucket = job.Meta["joule_bucket_secret"] != "" || job.Meta["joule_volumes"] != ""
	return needs
}
