package hostapi

import "github.com/joulecloud/joule/internal/taskconfig"

// JobKeys are the Docker and Podman options that a job may set. The zero value sets none.
type JobKeys struct {
	Volumes     []Volume          `json:"volumes,omitempty"`
	Tmpfs       []Tmpfs           `json:"tmpfs,omitempty"`
	Models      []Model           `json:"models,omitempty"`
	ShmBytes    int64             `json:"shm_bytes,omitempty"` // size of /dev/shm; 0: the task's memory
	Groups      []string          `json:"groups,omitempty"`    // names or ids, besides the user's own
	Labels      map[string]string `json:"labels,omitempty"`
	Sysctls     map[string]string `json:"sysctls,omitempty"`
	Init        bool              `json:"init,omitempty"`     // the command is the child of an init
	Stdin       bool              `json:"stdin,omitempty"`    // keep stdin open; nothing is written to it
	Terminal    bool              `json:"terminal,omitempty"` // attach stdin, stdout and stderr to a terminal
	OOMScoreAdj int               `json:"oom_score_adj,omitempty"`
	CPUPeriodUs int64             `json:"cpu_period_us,omitempty"` // of a hard limit; 0: 100,000

	// Login is the job's login for its image's registry. hostd never writes it to disk.
	Login     *Login `json:"login,omitempty"`
	ForcePull bool   `json:"force_pull,omitempty"` // the registry is asked, whatever is in the cache
}

// The parts of a StartRequest that come from a task's config.
type (
	Volume  taskconfig.Volume  // a directory or file that a job asks to mount
	Tmpfs   taskconfig.Tmpfs   // a file system in the task's memory
	Model   taskconfig.Model   // files that the host downloads once, and mounts read-only
	Login   taskconfig.Login   // a name and password for a registry
	Service taskconfig.Service // makes a pool reachable for users
)

// Validate returns the first fault, with the job's key and its value.
func (m *Model) Validate() error { return (*taskconfig.Model)(m).Validate() }

// Validate checks the port. The error names the key and its value.
func (s *Service) Validate() error { return (*taskconfig.Service)(s).Validate() }

// ModelsMax is how many models a task may mount.
const ModelsMax = taskconfig.ModelsMax

// CheckService reports every fault of a request's service, each with what to write instead.
func (r *StartRequest) CheckService() []error {
	return taskconfig.CheckService((*taskconfig.Service)(r.Service), r.Pool != nil, r.NetworkHost)
}
