// Package hostapi is what hostd serves on its unix socket, to the Nomad plugin
// and to the CLI: plain HTTP with JSON bodies. It holds the shapes only; hostd
// serves them, hostapi.Client speaks them.
//
//	POST   /v1/tasks                 StartRequest → TaskStatus; idempotent by ID
//	GET    /v1/tasks                 → []TaskStatus
//	GET    /v1/tasks/{id}            → TaskStatus
//	GET    /v1/tasks/{id}/wait       → TaskStatus once State is "exited" (long poll); ?told=N: or once it has more than N Notices
//	POST   /v1/tasks/{id}/stop       StopRequest → TaskStatus (exited)
//	POST   /v1/tasks/{id}/signal     SignalRequest
//	POST   /v1/tasks/{id}/check-gpus ErrRefused if the task's files may come from a dead card
//	POST   /v1/tasks/{id}/freeze     → TaskStatus; from there the task stands by; idempotent
//	POST   /v1/tasks/{id}/thaw       ThawRequest → TaskStatus; idempotent
//	GET    /v1/tasks/{id}/stats      → Stats
//	DELETE /v1/tasks/{id}?force=true → forget an exited task (force: kill first)
//	GET    /v1/host                  → HostInfo
//	POST   /v1/relay                 RelayStatus → RelayUpdate, once there are any (long poll)
//
// Task ids contain slashes; they are path-escaped. Errors are a JSON Error with
// a matching HTTP status.
package hostapi

import (
	"cmp"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/internal/taskconfig"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/settlement/dimension"
)

// Version is the version of this protocol; hostd answers it in HostInfo.
const Version = 1

// ErrorCode classifies a refusal.
type ErrorCode string

// The error codes.
const (
	ErrInvalid     ErrorCode = "invalid"     // 400: a field is wrong; Message names it and its value
	ErrNotFound    ErrorCode = "not_found"   // 404: no such task
	ErrRunning     ErrorCode = "running"     // 409: the task must have exited first
	ErrRefused     ErrorCode = "refused"     // 403: settlement refused the lease (funds, price, unknown allocation, ...)
	ErrUnavailable ErrorCode = "unavailable" // 503: no settlement server answered; try again
	ErrInternal    ErrorCode = "internal"    // 500
)

// Error is the body of every answer that is not 2xx.
type Error struct {
	Code    ErrorCode `json:"code"`
	Message string    `json:"message"`

	StartCode startcode.Code `json:"start_code,omitempty"` // why a server has refused the lease; "": it hasn't, or hostd is older
}

// Error implements error.
func (e *Error) Error() string { return e.Message }

// StartRequest asks hostd to open a lease for a Nomad task and to run it.
type StartRequest struct {
	ID         string `json:"id"` // Nomad's TaskConfig.ID: alloc/task/invocation
	AllocID    string `json:"alloc_id"`
	Task       string `json:"task"`
	Invocation string `json:"invocation"`
	// JobNamespace stands for the customer; "" from older plugins.
	JobNamespace string `json:"job_namespace,omitempty"`

	// What to run. Without an image, Command is a program of the host's own.
	// With one, Entrypoint (nil: the image's) comes before Command and Args, and
	// without any of them the image's own command after it.
	Image      string            `json:"image,omitempty"`
	Entrypoint []string          `json:"entrypoint,omitempty"`
	PullMs     int64             `json:"image_pull_timeout_ms,omitempty"` // 0: see PullDefault
	Runtime    string            `json:"runtime,omitempty"`               // one of HostInfo.Runtimes; "": the supplier's first
	Command    string            `json:"command"`
	Args       []string          `json:"args,omitempty"`
	Env        map[string]string `json:"env,omitempty"`
	User       string            `json:"user,omitempty"`     // name or uid[:gid]; "" is the image's, or nobody
	WorkDir    string            `json:"work_dir,omitempty"` // in the container; "" is the image's, or /local

	AllocDir   string `json:"alloc_dir"`   // host paths, mounted at /alloc,
	LocalDir   string `json:"local_dir"`   // /local
	SecretsDir string `json:"secrets_dir"` // and /secrets
	StdoutPath string `json:"stdout_path"` // Nomad's log FIFOs; "": what the task writes there is dropped
	StderrPath string `json:"stderr_path"`

	CPUShares   int64   `json:"cpu_shares"`
	MemoryMiB   int64   `json:"memory_mib"`     // hard limit unless MemoryMaxMiB is larger
	MemoryMax   int64   `json:"memory_max_mib"` // 0: MemoryMiB; NoLimit: what the host has
	Mounts      []Mount `json:"mounts,omitempty"`
	NetworkPath string  `json:"network_path,omitempty"` // a network namespace to join; "": the host's, where its supplier allows it, else none
	NetworkHost bool    `json:"network_host,omitempty"` // it must be the host's
	NetworkNone bool    `json:"network_none,omitempty"` // a network namespace of its own, with a loopback only
	Hostname    string  `json:"hostname,omitempty"`
	// Namespace is Nomad's, of the job, and Ports are what the group at NetworkPath
	// publishes: groups of one namespace reach each other's.
	Namespace string `json:"namespace,omitempty"`
	Ports     []Port `json:"ports,omitempty"`

	// Cores are those that the task has to itself ("0,2"). Without any it runs on
	// those of SharedCores, a cgroup in which Nomad keeps what nobody has reserved.
	Cores       string `json:"cores,omitempty"`
	SharedCores string `json:"shared_cores,omitempty"`

	CPUMilli     int64             `json:"cpu_milli,omitempty"`      // what was asked for, in 1/1000 core; 0: not known
	CPUHardLimit bool              `json:"cpu_hard_limit,omitempty"` // never more than CPUMilli
	CapAdd       []string          `json:"cap_add,omitempty"`
	CapDrop      []string          `json:"cap_drop,omitempty"`
	Ulimits      map[string]string `json:"ulimits,omitempty"`        // "nofile": "soft:hard"
	PidsLimit    int64             `json:"pids_limit,omitempty"`     // 0: the host's
	DiskLimit    int64             `json:"disk_limit_mib,omitempty"` // what it may hold of the host's disk; 0: the host's
	ReadOnlyRoot bool              `json:"readonly_rootfs,omitempty"`

	JobKeys

	Secrets    map[string]string `json:"secrets,omitempty"`     // their names, by the variable that gets the value
	AuthSecret string            `json:"auth_secret,omitempty"` // the secret with the registry's USER:PASSWORD
	LogKeep    int64             `json:"log_keep,omitempty"`    // bytes of the job's output that the servers keep

	// Devices are the UUIDs of the GPUs and MIG devices that the task is given.
	Devices []string `json:"devices,omitempty"`
	// DevicesNamed: the job named them itself, Nomad didn't hand them out.
	DevicesNamed bool `json:"devices_named,omitempty"`

	Pool    *Pool    `json:"pool,omitempty"`    // nil: the task is of none
	Service *Service `json:"service,omitempty"` // nil: no user reaches it by a gateway
	Reach   []string `json:"reach,omitempty"`   // the private names that it uses, as PrivateName returns them

	HostCUDA  string        `json:"-"` // the CUDA version of the driver, which hostd tells its runner; "": unknown
	GPUModels []string      `json:"-"` // of its Devices
	Kept      volume.Mounts `json:"-"` // the volumes and caches that its runner keeps between tasks
}

// NoLimit is a job's word for as much memory as there is, as Nomad has it.
const NoLimit = taskconfig.NoLimit

// Without a timeout of its own, a pull gets a default time, plus the time that its size takes at 20 Mbit/s.
const (
	PullDefault      = 5 * time.Minute
	ModelPullDefault = time.Hour
	PullMax          = taskconfig.PullMax
)

// Port is a port of the host that leads to one of a group's network.
type Port struct {
	HostIP string `json:"host_ip"`
	Host   int    `json:"host"`
	To     int    `json:"to,omitempty"` // 0: the same
}

// Mount is a bind mount into the task.
type Mount struct {
	HostPath string `json:"host_path"`
	TaskPath string `json:"task_path"`
	ReadOnly bool   `json:"read_only"`
	// HostDNS marks a resolv.conf with the host's servers. hostd mounts one of its own instead,
	// which follows them.
	HostDNS *HostDNS `json:"host_dns,omitempty"`
}

// HostDNS is what a job sets of DNS that leaves the servers to its host.
type HostDNS struct {
	Searches []string `json:"searches,omitempty"`
	Options  []string `json:"options,omitempty"`
}

// TaskState is where a task is in its life.
type TaskState string

// The task states.
const (
	StateStarting TaskState = "starting"
	StateRunning  TaskState = "running"
	StateExited   TaskState = "exited"
)

// TaskStatus is what hostd knows of a task.
type TaskStatus struct {
	ID          string    `json:"id"`
	LeaseID     uint64    `json:"lease_id"`
	State       TaskState `json:"state"`
	Standby     bool      `json:"standby,omitempty"` // it is frozen, and billed so
	Pid         int       `json:"pid,omitempty"`     // of the container's first process, in the host's pid namespace
	StartedAt   time.Time `json:"started_at"`
	CompletedAt time.Time `json:"completed_at"`
	Exit        *Exit     `json:"exit,omitempty"`
	// Notes are what happened to the task before it ran, in order, in plain words:
	// "Image … pulled".
	Notes []string `json:"notes,omitempty"`
	// Download is the newest note with the code EventDownload. Notes has none of those.
	Download string `json:"download,omitempty"`
	// Notices are what a customer should know of the running task. A hostd that was
	// restarted begins anew.
	Notices []string `json:"notices,omitempty"`
	// How to reach the container for exec (see oci.Runtime).
	Runtime     string `json:"runtime,omitempty"` // absolute path of the OCI runtime
	RuntimeRoot string `json:"runtime_root,omitempty"`
	ContainerID string `json:"container_id,omitempty"`
	Bundle      string `json:"bundle,omitempty"`

	GPU *GPUStatus `json:"gpu,omitempty"` // nil: the task has none

	Pool *PoolStatus `json:"pool,omitempty"` // nil: its lease is of none
	// Pending: Nomad must not hear of the task's start, since it has never been ready.
	Pending bool `json:"pending,omitempty"`

	Users *UserTraffic `json:"users,omitempty"` // nil: it has no service
	// SessionsFile is where the plugin marks the sessions of a run with --stop-idle; "": nobody asks for them.
	SessionsFile string `json:"sessions_file,omitempty"`
}

// GPUStatus is what is known of a task's GPUs.
type GPUStatus struct {
	Devices []string `json:"devices"`
	// AccountedMs is how long the driver's own accounts say that they were used,
	// known at the task's end. nil: they don't say.
	AccountedMs *uint64 `json:"accounted_ms,omitempty"`
}

// Exit is how a task ended.
type Exit struct {
	Code      int    `json:"code"`
	Signal    int    `json:"signal,omitempty"`
	OOMKilled bool   `json:"oom_killed,omitempty"`
	Error     string `json:"error,omitempty"`    // the task could not be run, or was lost: why
	Reason    string `json:"reason,omitempty"`   // stopped by us, in plain words: "stopped: the customer's funds ran out"
	MayPass   bool   `json:"may_pass,omitempty"` // Error may be gone at the next try here: a registry was busy
	Unsuited  bool   `json:"unsuited,omitempty"` // Error is that the image needs a newer driver

	StartCode startcode.Code `json:"start_code,omitempty"` // whose fault Error is; "": unclear, or hostd is older
}

// StopRequest asks for a signal, then for SIGKILL after the timeout.
type StopRequest struct {
	Signal    string `json:"signal"` // "SIGTERM", "TERM" or a number; "" is the image's, or SIGTERM
	TimeoutMs int64  `json:"timeout_ms"`
}

// ThawRequest lets a task that stands by run.
type ThawRequest struct {
	Epoch uint32 `json:"epoch,omitempty"` // of its slot; 0: the one that it has
}

// SignalRequest sends a signal to the task's first process.
type SignalRequest struct {
	Signal string `json:"signal"`
}

// Stats is a reading of a task's meters for display. nil: could not be read.
type Stats struct {
	At            time.Time `json:"at"`
	CPUUsec       *uint64   `json:"cpu_usec"`
	UserUsec      *uint64   `json:"user_usec"`
	SystemUsec    *uint64   `json:"system_usec"`
	MemoryBytes   *uint64   `json:"memory_bytes"`
	MemoryUsed    *uint64   `json:"memory_rss_bytes"` // with shared memory, without the files' cache that can go
	MemoryMaxEver *uint64   `json:"memory_max_ever_bytes"`
	MemoryCache   *uint64   `json:"memory_cache_bytes"` // of files
	Swap          *uint64   `json:"swap_bytes"`
	Pids          *uint64   `json:"pids"`
	// How often, and for how long in all, a hard CPU limit held it back.
	ThrottledPeriods *uint64 `json:"throttled_periods"`
	ThrottledNs      *uint64 `json:"throttled_ns"`
}

// StandInName is what a hostd is called that the plugin starts, by its first
// argument.
const StandInName = "joule-stand-in"

// HostInfo is what the plugin publishes in its fingerprint.
type HostInfo struct {
	CPUHardLimit  bool `json:"cpu_hard_limit,omitempty"` // no task gets more CPU than it reserves
	StrictCap     bool `json:"strict_cap,omitempty"`     // hostd keeps tasks within their leases' caps
	Buckets       bool `json:"buckets,omitempty"`        // hostd copies tasks' files from and to buckets
	Volumes       bool `json:"volumes,omitempty"`        // hostd mounts volumes and caches
	InputFallback bool `json:"input_fallback,omitempty"` // hostd leaves /in to an attached client if the bucket fails
	StopIdle      bool `json:"stop_idle,omitempty"`      // hostd stops idle runs that ask for it
	ZstdVolumes   bool `json:"zstd_volumes,omitempty"`   // tasks read compressed snapshots
	Postgres      bool `json:"postgres,omitempty"`       // members of pools get PostgreSQL's supervisor

	DownloadMbit int64     `json:"download_mbit,omitempty"` // a second, in past pulls; 0: unknown
	SellsUntil   time.Time `json:"sells_until,omitzero"`    // the next end of sell.when

	NomadGuard      bool   `json:"nomad_guard,omitempty"`       // the Nomad client gives a job no way to the host's files
	NomadGuardFault string `json:"nomad_guard_fault,omitempty"` // why it does; one of Problems unless the supplier allows that

	// OnlineSince is since when settlement servers answer without a break; zero: none has yet.
	OnlineSince time.Time `json:"online_since,omitzero"`

	Pause      PauseState `json:"pause,omitzero"`
	SleepFault string     `json:"sleep_fault,omitempty"` // why hostd last failed to keep the machine awake

	ReceiptFaults []string `json:"receipt_faults,omitempty"` // leases that aren't in the signed log, or weren't paid in full

	ProtocolVersion int               `json:"protocol_version"`
	Version         string            `json:"version"`
	Host            string            `json:"host"`
	Class           string            `json:"class"`
	Cgroup          string            `json:"cgroup"`                   // "v2", "hybrid" or "v1"
	Runtimes        map[string]string `json:"runtimes"`                 // name → version, those that work
	RuntimeFaults   map[string]string `json:"runtime_faults,omitempty"` // name → why it doesn't work here
	ImagesFault     string            `json:"images_fault,omitempty"`   // why tasks with an image can't run, where others can
	HostRoot        bool              `json:"host_root"`                // tasks without an image are allowed
	HostNetwork     bool              `json:"host_network"`             // and those on the host's own network
	Isolation       Isolation         `json:"isolation"`
	Metering        string            `json:"metering"`              // MeteringStamped or MeteringClock
	DiskMax         int64             `json:"disk_max_mib"`          // what a task may hold of the disk at most
	CacheMiB        int64             `json:"cache_mib,omitempty"`   // what the cache of images and models may hold
	ClockFault      string            `json:"clock_fault,omitempty"` // one of Problems: the servers refuse this host's clock
	Problems        []string          `json:"problems"`              // why tasks cannot run, in plain words; empty: healthy
	Supplier        string            `json:"supplier,omitempty"`    // whose the host is; "": not known yet
	Offer           *Prices           `json:"offer,omitempty"`       // of the next leases; nil: none, or not known yet
	Servers         []ServerInfo      `json:"servers"`
	NomadLinkFault  string            `json:"nomad_link_fault,omitempty"` // why the Nomad client's connection can't be carried
	SpoolRecords    int               `json:"spool_records"`              // not yet acknowledged
	Tasks           int               `json:"tasks"`
	Pid             int               `json:"pid"`
	StandIn         bool              `json:"stand_in,omitempty"` // the plugin started it: it gives way to any other
	Goroutines      int               `json:"goroutines"`
	GPU             *GPUInfo          `json:"gpu,omitempty"` // nil: the host has no GPU
	// TermMs is how long a term the host asks for its members of pools: a busy one needs a
	// longer, by which a slot of its is taken over later.
	TermMs int64 `json:"term_ms,omitempty"`

	Relays []RelayStatus `json:"relays,omitempty"` // that carry users' connections
	// UsersFault is why users don't reach this host's services, in plain words; "": they
	// do, or there are none.
	UsersFault string `json:"users_fault,omitempty"`
	// NetworkFault is why tasks with a network of their own reach nothing, or lately didn't.
	NetworkFault string `json:"network_fault,omitempty"`
	// RefusedBucket is the address (HOST[:PORT]) of the bucket for volumes, if it is private and artifact_hosts lacks it.
	RefusedBucket string `json:"refused_bucket,omitempty"`
}

// Prices are nUSD per hour of each dimension.
type Prices struct {
	Base   int64 `json:"base_nusd_per_hour"`
	CPU    int64 `json:"cpu_nusd_per_hour"`
	GPU    int64 `json:"gpu_nusd_per_hour"`
	Memory int64 `json:"memory_nusd_per_hour"`

	Extra [dimension.Extras]int64 `json:"extra_nusd,omitzero"` // in the order and units of dimension.Table
}

// NewPrices is the inverse of Vector.
func NewPrices(v dimension.Prices) *Prices {
	return &Prices{Base: v[dimension.Base], CPU: v[dimension.CPU], GPU: v[dimension.GPU], Memory: v[dimension.Memory],
		Extra: [dimension.Extras]int64(v[dimension.Core:])}
}

// Vector returns the prices by dimension.
func (p *Prices) Vector() dimension.Prices {
	v := dimension.Prices{p.Base, p.CPU, p.GPU, p.Memory}
	copy(v[dimension.Core:], p.Extra[:])
	return v
}

// Where the moments come from that a bill is made of.
const (
	MeteringStamped = "stamped" // the kernel stamps exec and exit
	MeteringClock   = "clock"   // hostd's own clock, which may be late by milliseconds; bills carry a flag
)

// GPUInfo is what a host has of GPUs.
type GPUInfo struct {
	// WithoutSpec has the UUIDs of devices for sale that lack a usable CDI spec.
	WithoutSpec []string `json:"without_spec,omitempty"`

	DriverVersion string `json:"driver_version,omitempty"`
	CUDAVersion   string `json:"cuda_version,omitempty"`
	// Metering says what is known of their use beside the time held, which is
	// what is billed: "accounting", "sampled" or "none".
	Metering string      `json:"metering"`
	Devices  []GPUDevice `json:"devices"`
	Problems []string    `json:"problems,omitempty"` // in plain words
	Faulty   []string    `json:"faulty,omitempty"`   // those of the problems that are dead or doubtful cards
}

// GPUDevice is a GPU, or a MIG device. nil and "": it would not say.
type GPUDevice struct {
	UUID      string  `json:"uuid"`
	Model     string  `json:"model,omitempty"`
	MemoryMiB *uint64 `json:"memory_mib,omitempty"`
	MIG       *bool   `json:"mig,omitempty"`    // divided into MIG devices
	Parent    string  `json:"parent,omitempty"` // of a MIG device: its GPU
	// Withheld is why no task gets it; "": it is for sale.
	Withheld string `json:"withheld,omitempty"`
	Untried  bool   `json:"untried,omitempty"` // it is withheld only until CUDA has run on it
	Compute  string `json:"compute,omitempty"` // its compute capability
	Verdict  string `json:"verdict,omitempty"` // "doubtful", "dead" or "occupied"; "": sound
}

// NameInNomad returns the model under which Nomad knows the device.
func (d *GPUDevice) NameInNomad() string {
	model := cmp.Or(d.Model, "unknown") // Nomad drops a plugin that sends a group without a name
	if d.Parent != "" && !strings.Contains(model, "MIG") {
		model += " MIG"
	}
	return model
}

// Isolation is what keeps tasks with an image from the host, with the runtime
// that they get by default.
type Isolation struct {
	UserNamespace bool `json:"user_namespace"`
	Seccomp       bool `json:"seccomp"`
	OwnKernel     bool `json:"own_kernel"` // gVisor
	// None: tasks are plain processes of hostd's user.
	None bool `json:"none,omitempty"`
	// Fault is why there is no user namespace, in plain words.
	Fault string `json:"fault,omitempty"`
}

// Tier names the isolation for people who choose hosts by it.
func (i Isolation) Tier() string {
	switch {
	case i.None:
		return "none"
	case i.OwnKernel:
		return "sandboxed"
	case i.UserNamespace && i.Seccomp:
		return "shared-kernel"
	}
	return "weak"
}

// ServerInfo is the state of the session to one settlement server.
type ServerInfo struct {
	URL       string `json:"url"`
	Connected bool   `json:"connected"`
	Error     string `json:"error,omitempty"` // of the last attempt
}
