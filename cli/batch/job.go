// Package batch runs one command as a Nomad batch job on the cheapest host that has room for
// it, as people run a container on their own machine.
package batch

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/cli/internal/localdirs"
	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/bucket"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Spec describes a command to run.
type Spec struct {
	Image      string
	Entrypoint []string // nil: the image's
	Command    []string // empty: the image's
	Name       string   // of the job; "": generated
	Namespace  string
	Env        map[string]string

	CPU, MemoryMiB int
	GPUs           int
	GPUModel       string            // a regular expression; "": any
	MaxPrice       map[string]string // USD per hour, by dimension
	Budget         string            // USD; "": none
	MaxHourly      string            // the price cap in USD; "": none
	StrictCap      bool              // MaxHourly also limits what the task's usage costs
	Cheapest       []string          // host names, cheapest first; Joule's servers use their own ranking instead

	Label               string // bills it with the other runs that have this label
	Network             string // "none", "bridge" or "host"; "": what the host gives
	LogBufferMiB        int    // of each stream that the host keeps
	Stdin               bool
	In, Out, Checkpoint string // directories of this machine, or s3:// URLs; "": none
	CheckpointEvery     time.Duration
	TimeLimit, MaxWait  time.Duration // 0: none
	StopIdle            time.Duration // 0: never

	Secrets      map[string]string // their names, by variable
	AuthSecret   string            // with the registry's login; "": none
	Suppliers    []string          // whose hosts may run it; none: all
	NotSuppliers []string          // whose hosts must not run it
	Reach        []string          // private names
	Models       []hostapi.Model
	ModelBytes   int64         // 0: not known
	PullLimit    time.Duration // 0: the host's default
	KeepOutput   bool          // on the servers

	GPUMemoryMiB    int      // the least of each GPU, as it is sold; 0: any
	NetworkOptional bool     // if no host can make the bridge network, the run gets what its host gives
	InOmit          []string // slash paths below In that stay on this machine
	BucketSecret    string   // the key for the s3:// URLs
	Detached        bool     // the customer is notified when it ends

	Location nomad.Location

	Mounts     volume.Mounts // an Input mount beside In has the same files, which older hosts get from this machine
	ResultDirs []string      // "out" and "checkpoint", as far as the Results mount has them

	RescueVolume    string // as in batchinit.Config
	RegionHasBucket bool   // false: not known
	// FetchRescued fetches an allocation's results from RescueVolume, and brings Local up to date.
	FetchRescued func(job, alloc string) error
	// Local says which local files are the run's. It may be nil.
	Local *localdirs.Record
	// InSkip adds to InOmit whenever In is sent, since files may appear while a run waits. It may be nil.
	InSkip func(name string) bool
	// WhyHeld returns the place and the reason of a run that waits for its turn, or "". It may be nil.
	WhyHeld func(name string) string

	Requires   nomad.Requirements
	ImageBytes int64 // 0: not known
}

// hasInputSnapshot reports whether the host downloads In from the region's bucket. In is then sent only if that fails.
func (s *Spec) hasInputSnapshot() bool {
	return s.In != "" && slices.ContainsFunc(s.Mounts, volume.Mount.IsIn)
}

// resumes reports whether a command that moves goes on from a checkpoint.
func (s *Spec) resumes() bool {
	return s.Checkpoint != "" || slices.Contains(s.ResultDirs, bucket.Checkpoint)
}

// fetches reports whether files come back from the task to this machine.
func (s *Spec) fetches() bool { return isLocal(s.Out) || isLocal(s.Checkpoint) }

// transfers reports whether this machine makes requests of the task's init.
func (s *Spec) transfers() bool {
	return s.Stdin || isLocal(s.In) && !s.hasInputSnapshot() || s.fetches()
}

func isLocal(place string) bool { return place != "" && !bucket.IsURL(place) }

const (
	taskName = "main"
	// runMeta is the key of the job's metadata that tells runs of one name apart. Without it Nomad
	// would take a repeated command for the job that it has completed already.
	runMeta = nomad.RunMeta
	// retryMeta is the key that changes each time a run that lacked funds is tried again.
	retryMeta = "joule_retry"
	// killTimeout gives a stopped task time to hand its files over. Nomad's clients allow no more by default.
	killTimeout = 30 * time.Second
	// detachedLogKeep is how much of a detached run's output the servers keep. Its host may remove its own copy at any time.
	detachedLogKeep = "16m"
	// unbufferedVariable keeps Python from holding back its output, which isn't a terminal.
	unbufferedVariable = "PYTHONUNBUFFERED"
	// bridgeAttribute is set on the hosts that have CNI's plugins.
	bridgeAttribute = "${attr.plugins.cni.version.bridge}"
)

// Job builds the Nomad job. The job waits in Nomad's queue until a host within MaxPrice has
// room.
func (s *Spec) Job() *api.Job {
	id := strings.ToLower(rand.Text()[:8])
	name := cmp.Or(s.Name, "run-"+id)
	if s.Label != "" {
		name = nomad.LabelledJob(s.Label, cmp.Or(s.Name, id))
	}
	spec := s.jobSpec(name)
	job, group, task := spec.Job()
	job.Region, job.Priority = new("global"), new(50)
	job.SetMeta(runMeta, id)
	if s.Detached {
		job.SetMeta(nomad.DetachedMeta, "1")
	}
	if s.In != "" || s.Checkpoint != "" || s.Stdin || len(s.Mounts) > 0 {
		job.SetMeta(nomad.HasInputMeta, "1")
	}
	job.Constraints = spec.PriceConstraints()
	task.Constraints = spec.HostConstraints()
	if _, isSet := task.Env[unbufferedVariable]; !isSet {
		task.Env[unbufferedVariable] = "1"
	}
	s.addInit(job, task)
	if s.Network == "bridge" && s.NetworkOptional {
		task.Constrain(api.NewConstraint(bridgeAttribute, api.ConstraintAttributeIsSet, ""))
	}

	// One more file is the one being written. Nomad wants more disk reserved than a log may take.
	files := (s.LogBufferMiB+logFileMiB-1)/logFileMiB + 1
	task.LogConfig = &api.LogConfig{MaxFiles: &files, MaxFileSizeMB: new(logFileMiB)}
	group.EphemeralDisk = &api.EphemeralDisk{SizeMB: new(max((files+1)*logFileMiB, s.Requires.DiskMiB))}
	if len(s.Cheapest) > 0 { // for a Nomad that is reached directly
		group.Affinities = []*api.Affinity{nomad.EveryHostAffinity(), nomad.HostAffinity("best", s.Cheapest[:1], 100), nomad.HostAffinity("good", s.Cheapest, 10)}
	}
	return job
}

func (s *Spec) jobSpec(name string) *jobspec.Spec {
	spec := &jobspec.Spec{
		Name: name, Namespace: s.Namespace, GroupName: "run", TaskName: taskName, Batch: true,
		Image: s.Image, Entrypoint: s.Entrypoint, Command: s.Command, Env: s.Env, PullLimit: s.PullLimit, Network: s.Network,
		CPU: s.CPU, MemoryMiB: s.MemoryMiB, GPUs: s.GPUs, GPUPattern: s.GPUModel, GPUMemoryMiB: s.GPUMemoryMiB,
		MaxPrice: s.MaxPrice, Budget: s.Budget, MaxHourly: s.MaxHourly, StrictCap: s.StrictCap,
		Secrets: s.Secrets, AuthSecret: s.AuthSecret, Suppliers: s.Suppliers, NotSuppliers: s.NotSuppliers, Location: s.Location, Reach: s.Reach,
		Mounts: s.Mounts, ClientHasInput: s.hasInputSnapshot(), Models: s.Models, ModelBytes: s.ModelBytes, ImageBytes: s.ImageBytes, Requires: s.Requires, Duration: s.TimeLimit,
	}
	if s.StopIdle > 0 && s.Network == "" { // a host might give its own network, whose traffic would keep the run going
		spec.Network = "none"
	}
	if s.KeepOutput {
		spec.LogKeep = detachedLogKeep
	}
	return spec
}

// addInit puts the driver's init before the command, where the run needs it. Other runs work on
// hosts of every version.
func (s *Spec) addInit(job *api.Job, task *api.Task) {
	config := batchinit.Config{AwaitStart: s.transfers(), AwaitRelease: s.fetches(), Stdin: s.Stdin, TimeLimit: s.TimeLimit,
		BucketIn: bucket.IsURL(s.In), BucketOut: bucket.IsURL(s.Out), Volumes: s.Mounts.String(), ClientHasInput: s.hasInputSnapshot(),
		RescueVolume: s.RescueVolume, StopIdle: s.StopIdle}
	if s.RescueVolume != "" {
		job.SetMeta(volume.RescueMeta, s.RescueVolume)
		needsClient := s.Stdin || slices.ContainsFunc(s.dirs(), func(d dir) bool { return d.sent })
		config.StartsAlone = s.RegionHasBucket && !needsClient
	}
	if s.Mounts.AnySaved() {
		config.VolumesEvery = s.CheckpointEvery
	}
	if bucket.IsURL(s.Checkpoint) {
		config.CheckpointEvery = max(s.CheckpointEvery, time.Second)
	}
	if config == (batchinit.Config{}) {
		return
	}
	config.ClientAfter06 = config.AwaitRelease || config.StoresInBucket()
	text, _ := json.Marshal(config) // plain fields can't fail
	task.Env[batchinit.ConfigVariable] = string(text)
	task.Constrain(jobspec.Require("batch_init", ">=", fmt.Sprint(batchinit.Version)))
	if config.ClientHasInput {
		task.Constrain(jobspec.Require("input_fallback", ">=", "1"))
	}
	if s.StopIdle > 0 {
		task.Constrain(jobspec.Require("stop_idle", ">=", "1"))
	}
	volumes := []string{}
	for _, d := range s.allDirs() {
		volumes = append(volumes, "local/"+d.name+":"+d.remote())
		if bucket.IsURL(d.local) {
			job.SetMeta(bucket.AreaMeta+d.name, d.local)
		}
	}
	for _, name := range s.ResultDirs {
		volumes = append(volumes, "local/"+name+":/"+name)
	}
	task.Config["init"], task.Config["volumes"] = true, volumes
	if slices.ContainsFunc([]string{s.In, s.Out, s.Checkpoint}, bucket.IsURL) {
		job.SetMeta(bucket.SecretMeta, s.BucketSecret)
		task.Constrain(jobspec.Require("buckets", ">=", "1"))
	}
	if s.fetches() || config.StoresInBucket() {
		task.KillTimeout = new(killTimeout)
	}
}
