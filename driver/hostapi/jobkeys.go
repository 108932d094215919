package hostapi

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

// Volume is a directory or file that a job asks to mount. A path outside the allocation
// must be one that the supplier allows.
type Volume struct {
	HostPath string `json:"host_path"`
	TaskPath string `json:"task_path"`
	ReadOnly bool   `json:"read_only,omitempty"`
	Make     bool   `json:"make,omitempty"` // create a directory if HostPath doesn't exist
	Fill     bool   `json:"fill,omitempty"` // if it is empty, copy in the image's files at TaskPath
}

// Tmpfs is a file system in the task's memory.
type Tmpfs struct {
	TaskPath string `json:"task_path"`
	Bytes    int64  `json:"bytes,omitempty"` // 0: no limit but the task's memory
	Mode     uint32 `json:"mode,omitempty"`  // 0: 1777
}

// Login is a name and password for a registry.
type Login struct {
	Username string `json:"username"`
	Password string `json:"password"`
	Server   string `json:"server,omitempty"`   // the registry that they are for; "": the image's
	Optional bool   `json:"optional,omitempty"` // if the login is refused, pull without it
}
