// Package batchinit is the side of `joule run` inside a task. It is part of the task's init, so
// it needs nothing from the image and has no more rights than the command.
//
// The init holds the command back until its files are there, ends it at its time limit, and
// keeps the task alive until the results are fetched. `joule run` makes its requests by starting
// the same program once more, through Nomad's exec: Program Flag VERB [DIRECTORY].
package batchinit

import (
	"time"

	"github.com/joulecloud/joule/internal/exitcode"
	"github.com/joulecloud/joule/internal/volume"
)

const (
	// Version counts the additions to this contract. Hosts publish it as driver.joule.batch_init.
	Version = 1
	// Program is the init's path in a task with an image. On older hosts, only a task with `init = true` has it.
	Program = "/sbin/joule-init"
	// PipeDir is a file system for the init's named pipes, which a command that empties /dev/shm doesn't touch.
	PipeDir = "/dev/.joule"
	// Flag is the first argument of a request.
	Flag = "--batch-request"
	// ConfigVariable is the environment variable that holds a Config as JSON.
	ConfigVariable = "JOULE_BATCH_INIT"
	// EndedFile appears in the task's local directory when the command has ended and results wait. It holds the exit code.
	EndedFile = ".joule-ended"
	// StartedFile appears there when the command of a run with Config.StopIdle starts.
	StartedFile = ".joule-started"
	// With Config.ClientHasInput, one of these files appears there before the command starts.
	InputLoadedFile = ".joule-input-loaded" // /in has come from the bucket
	InputWantedFile = ".joule-input-wanted" // the init waits for Put and Start
	// NoClientFile exists while the init waits for the client's files, and stays if the task ends meanwhile.
	NoClientFile = ".joule-no-client"
)

// The verbs of requests. All but Stdin may be repeated.
const (
	Put         = "put"         // unpack standard input into the directory
	Get         = "get"         // pack the directory to standard output, then wait for standard input to end
	Fingerprint = "fingerprint" // print the directory's fingerprint
	Start       = "start"       // start the command
	Stdin       = "stdin"       // pass standard input, a gzip stream, to the command
	Release     = "release"     // end the task: its results are fetched
)

// The verbs with which hostd copies from and to a bucket. Hosts with driver.joule.buckets know them.
const (
	PutPieces = "put-pieces" // write the pieces on standard input into the directory's files
	GetPlain  = "get-plain"  // pack the directory to standard output, without gzip
	ExitCode  = "exit-code"  // print the exit code of the command, which has ended
	Say       = "say"        // write the argument to the task's standard error
	Loaded    = "loaded"     // hostd's Start
	Stored    = "stored"     // hostd's Release
	Failed    = "failed"     // in place of Loaded or Stored: the task ends with ExitIncomplete
	Resumable = "resumable"  // before Failed: the checkpoint has all files. Release 0.6 refuses it
)

// The verbs of hosts with driver.joule.saves_out.
const (
	Save  = "save"  // answer a SaveRequest, then wait for standard input to end
	Names = "names" // print the names of the directory's files, each with a NUL byte after it
)

// The verbs of hosts with driver.joule.volumes. Their argument is a VolumeRequest, and their streams are those of package volume.
const (
	RestoreVolume = "restore-volume"
	SaveVolume    = "save-volume"
)

// SaveVolumes is SaveVolume for a MomentRequest. A volume.Outcome follows the volumes in its output. Inits of
// release 0.6 don't know it.
const SaveVolumes = "save-volumes"

// MomentRequest names what one pause takes.
type MomentRequest struct {
	Volumes []VolumeRequest
	// Archives is for a checkpoint in the customer's bucket. Save's output then follows the volume.Outcome, unless
	// the moment was skipped or the command has ended.
	Archives *SaveRequest
	// KnowsSalvage is false with a client or server of release 0.6, which treats a volume with only salvaged snapshots as empty.
	KnowsSalvage bool
}

// The verbs of hosts with driver.joule.input_fallback.
const (
	WantInput  = "want-input"  // from hostd, before Loaded: the client must send /in
	NotFetched = "not-fetched" // from the client, before Release: it lacks some of the results
	AwaitFetch = "await-fetch" // print "true" if the client has the results, "torn" if it has them without the last checkpoint, "false" if it is given up, or else "waiting" after 2 s
)

// VolumeRequest names a volume of the task.
type VolumeRequest struct {
	Mount     volume.Mount
	IsCurrent bool // the bucket has what the last request restored or saved
	HasEnded  bool // the command has

	CanCompress bool // the snapshot may have the format that release 0.6 can't read
}

// The verbs for `joule ssh` and `joule forward`. They work in every task that has an image, also without ConfigVariable.
const (
	Shell = "shell" // run the argument in the image's shell; without an argument, run the shell itself
	Dial  = "dial"  // connect standard input and output to HOST:PORT, as the task sees it
	SFTP  = "sftp"  // serve SFTP on standard input and output
)

// Connected is the first byte of Dial's output, which shows that the port has accepted the connection.
const Connected = '+'

// The init's own exit codes.
const (
	ExitDamaged    = 122                 // of the request Put: the archive can't be read
	ExitIncomplete = exitcode.Incomplete // files weren't copied from or to a bucket
	ExitTimeLimit  = exitcode.TimeLimit  // as in timeout(1)
	ExitAbandoned  = exitcode.Stopped    // `joule run` never asked for the start
)

// Config tells the init what to do besides running the command.
type Config struct {
	AwaitStart   bool          `json:"await_start,omitempty"`
	AwaitRelease bool          `json:"await_release,omitempty"`
	Stdin        bool          `json:"stdin,omitempty"`
	TimeLimit    time.Duration `json:"time_limit_ns,omitempty"`
	// StopIdle is for how long hostd lets the command be idle. Hosts with driver.joule.stop_idle know it.
	StopIdle time.Duration `json:"stop_idle_ns,omitempty"`
	// WorkerPort makes the task a worker of `joule map`, which runs the command for each request to this port.
	// Hosts with driver.joule.serving know it.
	WorkerPort int `json:"worker_port,omitempty"`

	// The directories that hostd copies from or to a bucket. The job's metadata names the buckets.
	BucketIn        bool          `json:"bucket_in,omitempty"`
	BucketOut       bool          `json:"bucket_out,omitempty"`
	CheckpointEvery time.Duration `json:"bucket_checkpoint_every_ns,omitempty"` // 0: /checkpoint isn't in a bucket

	// Volumes are the task's volume.Mounts as text. The job's metadata has the same, for the servers.
	Volumes      string        `json:"volumes,omitempty"`
	VolumesEvery time.Duration `json:"volumes_every_ns,omitempty"` // between snapshots
	// ClientHasInput says that `joule run` can send the files of the volume at /in, if the bucket fails.
	ClientHasInput bool `json:"client_has_input,omitempty"`

	// RescueVolume is a mount of the mode volume.Results, for the results that `joule run` hasn't fetched. The job's
	// metadata names it too. Hosts of release 0.6 ignore it.
	RescueVolume string `json:"rescue_volume,omitempty"`
	// StartsAlone lets the command start without Start, so that a run can move while its client sleeps.
	StartsAlone bool `json:"starts_alone,omitempty"`
	// ClientAfter06 says that the client understands startcode.Finished, and reads compressed snapshots. Release 0.6 does neither.
	ClientAfter06 bool `json:"client_after_06,omitempty"`
}

// Mounts returns the task's volumes and caches. hostd starts no task whose list is malformed.
func (c Config) Mounts() volume.Mounts {
	mounts, _ := volume.ParseMounts(c.Volumes)
	return mounts
}

// UsesBuckets reports whether hostd has files to copy.
func (c Config) UsesBuckets() bool {
	return c.BucketIn || c.StoresInBucket() || len(c.Mounts().Volumes()) > 0
}

// StoresInBucket reports whether hostd has files to copy after the command's end.
func (c Config) StoresInBucket() bool {
	return c.BucketOut || c.CheckpointEvery > 0 || c.Mounts().AnySaved() || c.RescueVolume != ""
}
