package shim

import "path/filepath"

// The files of a task's directory. Every file is written to a temporary name and
// renamed, so that a reader sees a whole file or none, whoever was killed
// meanwhile. exit.json is on disk by then. The others are a moment later: a power
// failure ends the task as well, and what they say of it is of no use then.
const (
	SpecFile    = "spec.json"    // hostd → shim: what to run (Spec)
	ProcessFile = "process.json" // shim: its own pid and start time (Process)
	PermitFile  = "permit.json"  // hostd → shim: whether the command may run (Permit)
	CreatedFile = "created.json" // shim: the first process waits for its permit (Process); only if AwaitPermit
	StartedFile = "started.json" // shim: the task runs (Started)
	TermFile    = "term"         // hostd ⇄ shim: until when the task may run (Term)
	ExitFile    = "exit.json"    // shim: the task has ended, or could not start (Exit)
	LogFile     = "shim.log"     // shim and runtime: plain text, for people
	BundleDir   = "bundle"       // the OCI bundle (config.json, rootfs/)
)

// Spec is everything a shim needs to run one task.
type Spec struct {
	ContainerID string `json:"container_id"`
	Runtime     string `json:"runtime"`      // absolute path of the OCI runtime
	RuntimeRoot string `json:"runtime_root"` // its --root
	Bundle      string `json:"bundle"`       // absolute path
	// CgroupCPU is the directory whose cpu.stat meters the task: the task's
	// own cgroup in the v2 (or unified) hierarchy. The shim makes it and puts
	// the container's first process there before the task's first instruction.
	CgroupCPU  string `json:"cgroup_cpu"`
	StdoutPath string `json:"stdout_path"` // FIFOs; "": what the task writes there is dropped
	StderrPath string `json:"stderr_path"`
	// Terminal has the task's stdin, stdout and stderr be one, whose log is stdout's.
	Terminal bool `json:"terminal,omitempty"`
	Stdin    bool `json:"stdin,omitempty"` // it is open, and nothing ever comes
	// LogRoot is the directory that the FIFOs lie in or below, the allocation's own.
	// What is below it tasks can change, and no link there is followed. "": a hostd
	// of before this field; only the FIFO itself may be no link then.
	LogRoot string `json:"log_root"`
	// AwaitPermit has the command wait until there is a Permit: the container is
	// made while it isn't known yet whether anybody pays for it.
	AwaitPermit bool `json:"await_permit,omitempty"`
	// Fenced has the task run within the term in TermFile only.
	Fenced bool `json:"fenced,omitempty"`
	// Plain is run as a child of the shim, without runtime, bundle and cgroup.
	Plain *Command `json:"plain,omitempty"`
}

// Command is a task that runs without a container.
type Command struct {
	Path string   `json:"path"`
	Args []string `json:"args"` // with the program's name
	Env  []string `json:"env"`
	Dir  string   `json:"dir"`
}

// logRoot is where links are no longer followed on the way to a FIFO.
func (s *Spec) logRoot(fifo string) string {
	if s.LogRoot == "" {
		return filepath.Dir(fifo)
	}
	return s.LogRoot
}

// Permit answers whether a task that awaits it may run.
type Permit struct {
	Run bool `json:"run"`
}

// Process identifies a shim: a pid alone may be another process's later.
type Process struct {
	Pid       int    `json:"pid"`
	StartTime uint64 `json:"start_time"` // clock ticks since boot, /proc/<pid>/stat field 22
	BootID    string `json:"boot_id"`
}

// Started says when the task's first instruction ran, and from where its CPU
// counts.
type Started struct {
	Pid         int    `json:"pid"` // the container's first process, host pid namespace
	StartTime   uint64 `json:"start_time"`
	BootID      string `json:"boot_id"`
	ExecMonoNs  int64  `json:"exec_mono_ns"`  // CLOCK_MONOTONIC
	ExecWallNs  int64  `json:"exec_wall_ns"`  // Unix, for people
	ExecStamped bool   `json:"exec_stamped"`  // by the kernel; false: our own clock
	CPUBaseUsec uint64 `json:"cpu_base_usec"` // cpu.stat usage_usec just before the exec: the runtime's own
	ExitWordFD  *int   `json:"exit_word_fd"`  // the shim's descriptor, see procevent.OpenExitWord; nil: there is none
}

// Exit says when and how the task ended.
type Exit struct {
	Error       string  `json:"error,omitempty"` // it could not be started: why; nothing else is set
	Code        int     `json:"code"`
	Signal      int     `json:"signal,omitempty"`
	OOMKilled   bool    `json:"oom_killed,omitempty"`
	ExitMonoNs  int64   `json:"exit_mono_ns"` // CLOCK_MONOTONIC
	ExitWallNs  int64   `json:"exit_wall_ns"`
	ExitStamped bool    `json:"exit_stamped"` // by the kernel; false: our own clock
	CPUUsec     *uint64 `json:"cpu_usec"`     // cpu.stat usage_usec after the wait, the base not subtracted; nil: could not be read
	MaxRSSKiB   int64   `json:"max_rss_kib"`
}
