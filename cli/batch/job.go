// Package batch runs one command as a Nomad batch job on the cheapest host that has room for
// it, as people run a container on their own machine.
package batch

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Spec describes a command to run.
type Spec struct {
	Image     string
	Command   []string // empty: the image's
	Name      string   // of the job; "": generated
	Namespace string
	Env       map[string]string

	CPU, MemoryMiB int
	GPUs           int
	GPUModel       string            // a regular expression; "": any
	MaxPrice       map[string]string // USD per hour, by dimension
	Budget         string            // USD; "": none
	MaxHourly      string            // the price cap in USD; "": none
	Cheapest       []string          // host names, cheapest first; Joule's servers use their own ranking instead

	Label               string // bills it with the other runs that have this label
	Network             string // "none", "bridge" or "host"; "": what the host gives
	LogBufferMiB        int    // of each stream that the host keeps
	Stdin               bool
	In, Out, Checkpoint string // directories of this machine; "": none
	CheckpointEvery     time.Duration
	TimeLimit, MaxWait  time.Duration // 0: none

	Secrets    map[string]string // their names, by variable
	AuthSecret string            // with the registry's login; "": none
	Suppliers  []string          // that may have the secrets; none: all
	Reach      []string          // private names
	Models     []hostapi.Model
	ModelBytes int64         // 0: not known
	PullLimit  time.Duration // 0: the host's default
	KeepOutput bool          // on the servers
}

// fetches reports whether files come back from the task.
func (s *Spec) fetches() bool { return s.Out != "" || s.Checkpoint != "" }

// transfers reports whether the run makes requests of the task's init.
func (s *Spec) transfers() bool { return s.Stdin || s.In != "" || s.fetches() }

const (
	taskName = "main"
	// runMeta is the key of the job's metadata that tells runs of one name apart. Without it Nomad
	// would take a repeated command for the job that it has completed already.
	runMeta = "joule_run"
	// retryMeta is the key that changes each time a run that lacked funds is tried again.
	retryMeta = "joule_retry"
	// killTimeout gives a stopped task time to hand its files over. Nomad's clients allow no more by default.
	killTimeout = 30 * time.Second
)

// Job builds the Nomad job. The job waits in Nomad's queue until a host within MaxPrice has
// room.
func (s *Spec) Job() *api.Job {
	id := strings.ToLower(rand.Text()[:8])
	name := cmp.Or(s.Name, "run-"+id)
	if s.Label != "" {
		name = nomad.LabelledJob(s.Label, cmp.Or(s.Name, id))
	}
	task := api.NewTask(taskName, "joule")
	task.Config = map[string]any{"image": s.Image}
	if len(s.Command) > 0 {
		words := make([]string, len(s.Command))
		for i, word := range s.Command {
			words[i] = nomad.LiteralArg(word)
		}
		task.Config["command"], task.Config["args"] = words[0], words[1:]
	}
	task.Env = map[string]string{}
	for name, value := range s.Env {
		task.Env[name] = nomad.LiteralEnv(value)
	}
	s.addInit(task)
	s.addAccess(task)
	task.Resources = &api.Resources{CPU: &s.CPU, MemoryMB: &s.MemoryMiB}
	if s.GPUs > 0 {
		n := uint64(s.GPUs)
		d := &api.RequestedDevice{Name: "nvidia/gpu", Count: &n}
		if s.GPUModel != "" {
			d.Constraints = []*api.Constraint{api.NewConstraint("${device.model}", "regexp", s.GPUModel)}
		}
		task.Resources.Devices = []*api.RequestedDevice{d}
	}
	zero, fail := 0, "fail"
	group := api.NewTaskGroup("run", 1).AddTask(task)
	group.RestartPolicy = &api.RestartPolicy{Attempts: &zero, Mode: &fail}
	group.ReschedulePolicy = &api.ReschedulePolicy{Attempts: &zero, Unlimited: new(bool)}
	// One more file is the one being written. Nomad wants more disk reserved than a log may take.
	files := (s.LogBufferMiB+logFileMiB-1)/logFileMiB + 1
	task.LogConfig = &api.LogConfig{MaxFiles: &files, MaxFileSizeMB: new(logFileMiB)}
	group.EphemeralDisk = &api.EphemeralDisk{SizeMB: new((files + 1) * logFileMiB)}
	s.addNetwork(group, task)

	j := api.NewBatchJob(name, name, "global", 50)
	j.Namespace, j.Datacenters = &s.Namespace, []string{"*"}
	j.Meta = map[string]string{runMeta: id, nomad.DollarMeta: "$"}
	if len(s.MaxPrice) > 0 {
		task.Config["max_price"] = []map[string]any{{}}
		// The ledger refuses a host that charges for an extra dimension which max_price doesn't name.
		for _, name := range dimension.Names()[dimension.Core:] {
			if s.MaxPrice[name] == "" {
				j.Constrain(api.NewConstraint(fmt.Sprintf("${attr.driver.joule.charges.%s}", name), "!=", "true"))
			}
		}
	}
	for of, most := range s.MaxPrice {
		task.Config["max_price"].([]map[string]any)[0][of] = most
		j.Constrain(api.NewConstraint(fmt.Sprintf("${attr.driver.joule.price.%s}", of), "<=", most))
	}
	if s.Budget != "" {
		task.Config["budget"] = s.Budget
	}
	if s.MaxHourly != "" {
		j.Meta[nomad.MaxHourlyMeta] = s.MaxHourly
	}
	if len(s.Cheapest) > 0 { // for a Nomad that is reached directly
		group.Affinities = []*api.Affinity{nomad.EveryHostAffinity(), nomad.HostAffinity("best", s.Cheapest[:1], 100), nomad.HostAffinity("good", s.Cheapest, 10)}
	}
	return j.AddTaskGroup(group)
}

func (s *Spec) addNetwork(group *api.TaskGroup, task *api.Task) {
	switch s.Network {
	case "bridge":
		group.Networks = []*api.NetworkResource{{Mode: "bridge"}}
	case "host":
		task.Config["network_mode"] = "host"
		task.Constrain(api.NewConstraint("${attr.driver.joule.host_network}", "=", "true"))
	case "none":
		task.Config["network_mode"] = "none"
	}
}

// addInit puts the driver's init before the command, where the run needs it. Other runs work on
// hosts of every version.
func (s *Spec) addInit(task *api.Task) {
	if !s.transfers() && s.TimeLimit == 0 {
		return
	}
	config, _ := json.Marshal(batchinit.Config{AwaitStart: s.transfers(), AwaitRelease: s.fetches(), Stdin: s.Stdin, TimeLimit: s.TimeLimit}) // plain fields can't fail
	task.Env[batchinit.ConfigVariable] = string(config)
	task.Constrain(api.NewConstraint("${attr.driver.joule.batch_init}", ">=", fmt.Sprint(batchinit.Version)))
	volumes := []string{}
	for _, d := range s.dirs() {
		volumes = append(volumes, "local/"+d.name+":"+d.remote())
	}
	task.Config["init"], task.Config["volumes"] = true, volumes
	if s.fetches() {
		task.KillTimeout = new(killTimeout)
	}
}
