// Package app runs an image as a service. An app is an ordinary Nomad job: this package writes its
// HCL from a few settings, reads them back from the job, and follows a new version until it runs.
package app

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Spec has an app's settings. Its JSON is stored in the next version's job.
type Spec struct {
	Name      string `json:"-"`
	Namespace string `json:"-"`

	Image      string            `json:"image"`
	PulledAt   string            `json:"-"` // of an image without a digest, so that deploying its tag again restarts the tasks
	AuthSecret string            `json:"auth_secret,omitempty"`
	Entrypoint []string          `json:"entrypoint,omitempty"` // nil: the image's
	Command    []string          `json:"command,omitempty"`    // empty: the image's
	Env        map[string]string `json:"env,omitempty"`
	Secrets    map[string]string `json:"secrets,omitempty"` // their names, by variable
	Port       int               `json:"port"`
	Health     string            `json:"health,omitempty"` // a path; "": it is ready once it listens
	StartLimit time.Duration     `json:"start_limit"`
	Network    string            `json:"network"`            // "bridge" or "none"
	Reach      []string          `json:"reach,omitempty"`    // private names
	Release    []string          `json:"release,omitempty"`  // a command that runs before a new version
	Schedule   string            `json:"schedule,omitempty"` // as in cron; "": it runs all the time
	Worker     bool              `json:"worker,omitempty"`   // it has no port
	PublicURL  string            `json:"-"`                  // that the health check carries

	once bool // it is the job of a release command

	CPU       int    `json:"cpu"` // MHz
	MemoryMiB int    `json:"memory_mib"`
	GPU       string `json:"gpu,omitempty"` // a model, or "any"
	GPUs      int    `json:"gpus,omitempty"`

	GPUMemoryMiB int `json:"gpu_memory_mib,omitempty"` // the least of each GPU

	// takesSlices is set in an app of release 0.7, whose job also accepts slices and laptops' chips. Its next version doesn't.
	takesSlices bool

	Requires        nomad.Requirements `json:"requires,omitzero"`
	StartLimitGiven bool               `json:"-"` // by this command, so the image's size doesn't change it

	Concurrency int             `json:"concurrency,omitempty"` // requests that a task takes at once
	Models      []hostapi.Model `json:"models,omitempty"`
	// What a host's cache must hold; 0: not known.
	ImageBytes int64 `json:"image_bytes,omitempty"`
	ModelBytes int64 `json:"model_bytes,omitempty"`

	Mounts       volume.Mounts `json:"mounts,omitempty"`        // each volume with its snapshot
	FixedVolumes []string      `json:"fixed_volumes,omitempty"` // whose snapshots the customer has chosen; a deploy renews the others
	VolumeBytes  int64         `json:"volume_bytes,omitempty"`

	IdleGiven bool `json:"-"` // that MakeWorkers keeps Idle
	Workers   bool `json:"-"` // it is a map's pool: see MakeWorkers
	Checked   bool `json:"-"` // that map checks results, so its workers spread over suppliers

	Terms `json:"-"`

	// From the secrets as they are now:
	SecretsVersion uint64   `json:"-"` // the newest one's, so that a new value restarts the tasks
	Suppliers      []string `json:"-"` // those of OnlySuppliers that may have them
}

// Terms are the settings that a rollback leaves as they are.
type Terms struct {
	Min, Max      int // tasks, standbys included
	Domains       []string
	MaxPrice      map[string]string // USD, by dimension
	Budget        string            // USD; "": none
	OnlySuppliers []string
	NotSuppliers  []string `json:",omitempty"`
	Location      nomad.Location
	LogKeepMiB    int
	RequireKey    bool
	Idle          time.Duration // of low load, before tasks stop
	Wait          time.Duration // of a request for a task; 0: the gateway's default
	Drain         time.Duration // for a stopped task to finish its requests
	TimeLimit     time.Duration // of each run of a cron job; 0: none

	VolumeSuppliers []string `json:",omitempty"` // that may have all volumes, as of the last deploy; none: any

	MaxHourly        string // the price cap per task, in USD an hour, or nomad.NoPriceCap; "": the default
	MaxStandbyHourly string // only the default cap has one
	StrictCap        bool   // the customer typed MaxHourly, so it also limits what usage costs
}

// Serves reports whether the app gets requests.
func (s *Spec) Serves() bool { return !s.Worker && !s.isBatch() }

func (s *Spec) isBatch() bool { return s.once || s.Schedule != "" }

// Default returns the settings of a new app.
func Default() Spec {
	return Spec{Port: 8080, StartLimit: 5 * time.Minute, Network: "bridge", CPU: 250, MemoryMiB: 256, Concurrency: usualConcurrency,
		Terms: Terms{Min: 2, Max: 2, LogKeepMiB: 4, Idle: usualIdle, Drain: usualDrain}}
}

const (
	usualConcurrency = 32 // that of a job which doesn't say
	usualIdle        = time.Minute
	usualDrain       = 5 * time.Minute
)

// UsualStartLimit returns the default start limit. It allows for downloading the image, the models and the volumes at 20 Mbit/s.
func (s *Spec) UsualStartLimit() time.Duration {
	const bytesPerMinute = 20e6 / 8 * 60
	limit := hostapi.PullDefault
	if len(s.Models) > 0 {
		limit = hostapi.ModelPullDefault
	}
	return min(limit+time.Duration((s.ImageBytes+s.ModelBytes+s.VolumeBytes)/bytesPerMinute)*time.Minute, hostapi.PullMax)
}

// Resize makes a change of the image, the models or the volumes. A default start limit follows their size.
func (s *Spec) Resize(change func()) {
	isUsual := s.StartLimit == s.UsualStartLimit() || len(s.Models) == 0 && s.StartLimit == hostapi.PullDefault
	change()
	if isUsual && !s.StartLimitGiven {
		s.StartLimit = s.UsualStartLimit()
	}
}

var namePattern = regexp.MustCompile(`^[a-z0-9]+(-[a-z0-9]+)*$`)

// CheckName accepts the names that are a part of an address as they are.
func CheckName(name string) error {
	if !namePattern.MatchString(name) || len(name) > 40 {
		return fmt.Errorf("must be up to 40 lowercase letters, digits and single dashes (got %.50q)", name)
	}
	return nil
}

// Change is a setting that differs, named like its flag.
type Change struct {
	Setting string `json:"setting"`
	From    string `json:"from"` // "": not set
	To      string `json:"to"`
}

// Settings returns the settings that have a value, in words.
func (s *Spec) Settings() map[string]string {
	if s == nil {
		return nil
	}
	number := func(n int, unit string) string {
		if n == 0 {
			return ""
		}
		return fmt.Sprint(n, unit)
	}
	out := map[string]string{"image": s.Image, "auth-secret": s.AuthSecret, "port": fmt.Sprint(s.Port), "health": s.Health, "start-limit": s.StartLimit.String(),
		"network": s.Network, "cpu": number(s.CPU, " MHz"), "memory": number(s.MemoryMiB, " MiB"), "gpu": s.GPU, "gpus": number(s.GPUs, ""),
		"min": fmt.Sprint(s.Min), "max": fmt.Sprint(s.Max), "domain": strings.Join(s.Domains, ", "), "budget": s.Budget, "log-keep": number(s.LogKeepMiB, " MiB"),
		"image as of": s.PulledAt, "reach": strings.Join(s.Reach, ", "), "only-suppliers": strings.Join(s.OnlySuppliers, ", "), "secrets' version": number(int(s.SecretsVersion), "")}
	if !slices.Equal(s.Suppliers, s.OnlySuppliers) && !slices.Equal(s.Suppliers, s.VolumeSuppliers) {
		out["secrets' suppliers"] = strings.Join(s.Suppliers, ", ")
	}
	out["not-suppliers"] = strings.Join(s.NotSuppliers, ", ")
	out["gpu-memory"] = number(s.GPUMemoryMiB, " MiB")
	out["cuda"], out["compute"], out["disk"] = s.Requires.CUDA, s.Requires.Compute, number(s.Requires.DiskMiB, " MiB")
	out["near"], out["within"], out["country"] = s.Location.Near, s.Location.Within(), s.Location.Countries
	s.addServingSettings(out)
	s.addVolumeSettings(out)
	out["schedule"], out["release"] = s.Schedule, strings.Trim(fmt.Sprintf("%q", s.Release), "[]")
	if s.TimeLimit != 0 {
		out["time-limit"] = s.TimeLimit.String()
	}
	if !s.Serves() {
		out["port"] = ""
	}
	out["max-hourly"], out["max-hourly on standby"] = s.MaxHourly, s.MaxStandbyHourly
	if s.StrictCap {
		out["max-hourly applies to"] = "all usage"
	}
	out["entrypoint"] = strings.Trim(fmt.Sprintf("%q", s.Entrypoint), "[]")
	out["command"] = strings.Trim(fmt.Sprintf("%q", s.Command), "[]")
	for name, value := range s.Env {
		out["env "+name] = fmt.Sprintf("%q", value)
	}
	delete(out, "env "+jobspec.FunctionPathVariable) // it is secret
	for variable, name := range s.Secrets {
		out["secret "+variable] = name
	}
	for of, price := range s.MaxPrice {
		out["max-price "+of] = price
	}
	maps.DeleteFunc(out, func(_, value string) bool { return value == "" })
	return out
}

// addServingSettings adds the models, and the settings for requests that differ from their defaults.
func (s *Spec) addServingSettings(out map[string]string) {
	for _, m := range s.Models {
		out["model "+m.TaskPath] = describeModel(&m)
	}
	if s.RequireKey {
		out["require-key"] = "true"
	}
	if s.Concurrency != 0 && s.Concurrency != usualConcurrency {
		out["concurrency"] = fmt.Sprint(s.Concurrency)
	}
	for name, d := range map[string][2]time.Duration{"idle": {s.Idle, usualIdle}, "wait": {s.Wait, 0}, "drain": {s.Drain, usualDrain}} {
		if d[0] != 0 && d[0] != d[1] {
			out[name] = d[0].String()
		}
	}
}

// Changes compares two specs; from may be nil.
func Changes(from, to *Spec) []Change {
	a, b, out := from.Settings(), to.Settings(), []Change{}
	names := slices.AppendSeq(slices.Collect(maps.Keys(a)), maps.Keys(b))
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		if a[name] != b[name] {
			out = append(out, Change{name, a[name], b[name]})
		}
	}
	return out
}
