// Package jobspec builds the Nomad jobs of `joule run`, `joule deploy` and `joule map`, and prints them as HCL.
// A setting that more than one of them could use belongs in Spec. Each command adds only what its kind of job needs.
package jobspec

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/internal/cuda"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Spec describes a job with one group and one task. A zero field leaves its setting out of the job.
type Spec struct {
	Name, Namespace     string
	GroupName, TaskName string
	Batch               bool // the task runs once, and is neither restarted nor rescheduled

	Image      string
	Entrypoint []string // nil: the image's; one empty word: none
	Command    []string
	Env        map[string]string
	PullLimit  time.Duration
	LogKeep    string // how much output the servers keep, such as "4m"
	Network    string // "none", "bridge" or "host"

	CPU, MemoryMiB int
	GPUs           int
	GPUPattern     string // a regular expression for the model
	TakesSlices    bool   // without a pattern, a MIG slice of any size will do
	GPUMemoryMiB   int    // the least of each GPU, as it is sold

	MaxPrice         map[string]string // USD, by dimension
	Budget           string            // USD
	MaxHourly        string            // the price cap per task, in USD
	MaxStandbyHourly string
	StrictCap        bool // MaxHourly also limits what the task's usage costs

	Secrets      map[string]string // their names, by variable
	AuthSecret   string            // the secret with the registry's login
	Suppliers    []string          // whose hosts may run the task
	NotSuppliers []string          // whose hosts must not run it
	Location     nomad.Location
	Reach        []string // private names
	Models       []hostapi.Model

	ImageBytes, ModelBytes int64 // which a host's cache must hold
	Requires               nomad.Requirements
	Duration               time.Duration // for which the task may need its host

	Mounts         volume.Mounts // the caller also passes them to the task's init
	ClientHasInput bool          // `joule run` can send the mount at /in itself

	Service    *Service
	RequireKey bool // the service's users need an API key
}

// Service makes the task a member of a pool that gets requests from the gateways.
type Service struct {
	Port           int
	ReadyURL       string
	MaxConcurrency int
	Wait           time.Duration
	Domains        []string
}

// Job returns the job, with its only group and task. The caller adds HostConstraints and PriceConstraints.
func (s *Spec) Job() (*api.Job, *api.TaskGroup, *api.Task) {
	task := &api.Task{Name: s.TaskName, Driver: "joule", Config: s.config(), Env: map[string]string{}, Resources: s.resources()}
	for name, value := range s.Env {
		task.Env[name] = nomad.LiteralEnv(value)
	}

	group := api.NewTaskGroup(s.GroupName, 1).AddTask(task)
	if s.Network == "bridge" {
		group.Networks = []*api.NetworkResource{{Mode: "bridge"}}
	}

	job := &api.Job{ID: new(s.Name), Name: new(s.Name), Namespace: new(s.Namespace), Datacenters: []string{"*"}}
	job.AddTaskGroup(group)
	job.SetMeta(nomad.DollarMeta, "$")
	if s.MaxHourly != "" {
		job.SetMeta(nomad.MaxHourlyMeta, s.MaxHourly)
	}
	if len(s.Mounts) > 0 {
		job.SetMeta(volume.Meta, s.Mounts.String())
	}
	if s.StrictCap {
		job.SetMeta(nomad.StrictCapMeta, "true")
	}
	if s.MaxStandbyHourly != "" {
		job.SetMeta(nomad.MaxStandbyHourlyMeta, s.MaxStandbyHourly)
	}
	for key, value := range s.Location.Meta() {
		job.SetMeta(key, value)
	}
	s.addRequirements(job, group, task)
	if s.Batch {
		job.Type = new(api.JobTypeBatch)
		group.RestartPolicy = &api.RestartPolicy{Attempts: new(0), Mode: new("fail")}
		group.ReschedulePolicy = &api.ReschedulePolicy{Attempts: new(0), Unlimited: new(false)}
	}
	return job, group, task
}

func (s *Spec) resources() *api.Resources {
	r := &api.Resources{CPU: new(s.CPU), MemoryMB: new(s.MemoryMiB)}
	if s.GPUs == 0 {
		return r
	}
	gpu := &api.RequestedDevice{Name: "nvidia/gpu", Count: new(uint64(s.GPUs))}
	pattern := s.GPUPattern
	if pattern == "" && !s.TakesSlices && (s.GPUMemoryMiB == 0 || s.GPUs > 1) { // a slice must be chosen by its size, and NCCL can't join several
		pattern = cuda.NoSlicePattern
	}
	if pattern != "" {
		gpu.Constraints = []*api.Constraint{api.NewConstraint("${device.model}", "regexp", pattern)}
	}
	if s.GPUMemoryMiB > 0 {
		usable := s.GPUMemoryMiB - s.GPUMemoryMiB/gpuReservedShare
		gpu.Constraints = append(gpu.Constraints, api.NewConstraint(nomad.CardMemory, ">=", fmt.Sprint(usable, " MiB")))
	}
	gpu.Constraints = append(gpu.Constraints, s.computeConstraints()...)
	r.Devices = []*api.RequestedDevice{gpu}
	return r
}

// gpuReservedShare allows for the part of a card's memory that its driver doesn't report: an L4 is sold with
// 24 GB, and reports 23,034 MiB.
const gpuReservedShare = 14

// GPUMemoryOf is the inverse of the constraint that GPUMemoryMiB adds.
func GPUMemoryOf(c *api.Constraint) int {
	usable := nomad.MiBOf(c.RTarget)
	return usable + usable/(gpuReservedShare-1)
}

// HostConstraints keep the task away from hosts that are too old for its settings, or can't or mustn't run it.
func (s *Spec) HostConstraints() (out []*api.Constraint) {
	if len(s.Secrets) > 0 || s.AuthSecret != "" || s.LogKeep != "" || len(s.Reach) > 0 {
		out = append(out, Require("apps", ">=", "1"))
	}
	if len(s.Models) > 0 || s.RequireKey {
		out = append(out, Require("serving", ">=", "1"))
	}
	if len(s.Mounts) > 0 {
		out = append(out, Require("volumes", ">=", "1"))
	}
	if s.Mounts.NeedBucket(s.ClientHasInput) {
		out = append(out, Require("refuses_bucket", "!=", "true"))
	}
	if s.StrictCap {
		out = append(out, Require("strict_cap", "=", "true"))
	}
	if c, ok := hostapi.CacheConstraint(s.cacheBytes()); ok {
		out = append(out, Require(c[0], c[1], c[2]))
	}
	if len(s.Suppliers) > 0 {
		out = append(out, Require("supplier", api.ConstraintSetContainsAny, strings.Join(s.Suppliers, ",")))
	}
	for _, supplier := range s.NotSuppliers {
		out = append(out, Require("supplier", "!=", supplier))
	}
	if s.Network == "host" {
		out = append(out, Require("host_network", "=", "true"))
	}
	return append(out, s.requirementConstraints()...)
}

// PriceConstraints keep the task away from hosts on which the ledger would refuse its lease.
func (s *Spec) PriceConstraints() (out []*api.Constraint) {
	if len(s.MaxPrice) == 0 {
		return nil
	}
	for i, name := range dimension.Names() {
		most := s.MaxPrice[name]
		if most != "" {
			out = append(out, Require("price."+name, "<=", most))
		} else if i >= dimension.Core { // max_price must name every extra dimension that a host charges for
			out = append(out, Require("charges."+name, "!=", "true"))
		}
	}
	return out
}

// CommonSuppliers returns the suppliers that two lists both allow. An empty list allows all.
func CommonSuppliers(a, b []string) (common []string, isAnyLeft bool) {
	if len(b) == 0 {
		return a, true
	}
	if len(a) == 0 {
		return b, true
	}
	common = slices.DeleteFunc(slices.Clone(a), func(name string) bool { return !slices.Contains(b, name) })
	return common, len(common) > 0
}

// Require returns a constraint on one of the driver's attributes.
func Require(attribute, operator, value string) *api.Constraint {
	return api.NewConstraint(Attribute(attribute), operator, value)
}

// Attribute returns the reference to one of the driver's attributes.
func Attribute(name string) string { return "${attr.driver.joule." + name + "}" }

// block is a task's config, or a block in it. Nomad stores a nested block as a list of them.
type block = map[string]any

func (s *Spec) config() block {
	config := block{"image": nomad.LiteralArg(s.Image)}
	if len(s.Command) > 0 {
		words := literalArgs(s.Command)
		config["command"], config["args"] = words[0], words[1:]
	}
	if s.PullLimit > 0 {
		config["image_pull_timeout"] = s.PullLimit.String()
	}
	if s.Network == "host" || s.Network == "none" {
		config["network_mode"] = s.Network
	}
	setList(config, "entrypoint", literalArgs(s.Entrypoint))
	set(config, "log_keep", s.LogKeep)
	set(config, "auth_secret", s.AuthSecret)
	set(config, "budget", s.Budget)
	setList(config, "secrets", literalArgs(s.secretUses()))
	setList(config, "reach", literalArgs(s.Reach))
	setList(config, "mount", s.mounts())
	if len(s.MaxPrice) > 0 {
		prices := block{}
		for name, most := range s.MaxPrice {
			prices[name] = most
		}
		config["max_price"] = []block{prices}
	}
	if s.Service != nil {
		s.addService(config)
	}
	return config
}

// secretUses returns VARIABLE=SECRET for each secret, or one name if both are the same.
func (s *Spec) secretUses() (uses []string) {
	for _, variable := range slices.Sorted(maps.Keys(s.Secrets)) {
		use := variable
		if s.Secrets[variable] != variable {
			use += "=" + s.Secrets[variable]
		}
		uses = append(uses, use)
	}
	return uses
}

func (s *Spec) mounts() (mounts []block) {
	for _, m := range s.Models {
		mount := block{"type": "model", "source": nomad.LiteralArg(m.Source), "target": nomad.LiteralArg(m.TaskPath)}
		setList(mount, "include", literalArgs(m.Include))
		set(mount, "endpoint", nomad.LiteralArg(m.Endpoint))
		set(mount, "auth_secret", m.AuthSecret)
		mounts = append(mounts, mount)
	}
	return mounts
}

func (s *Spec) addService(config block) {
	pool := block{"active": 1}
	set(pool, "ready_http", nomad.LiteralArg(s.Service.ReadyURL))
	config["pool"] = []block{pool}

	service := block{"port": s.Service.Port}
	set(service, "max_concurrency", s.Service.MaxConcurrency)
	set(service, "require_key", s.RequireKey)
	setList(service, "names", literalArgs(s.Service.Domains))
	if s.Service.Wait != 0 {
		service["wait"] = s.Service.Wait.String()
	}
	config["service"] = []block{service}
}

// set adds a key unless its value is zero. Older hosts refuse keys that they don't know.
func set[T comparable](b block, key string, value T) {
	var zero T
	if value != zero {
		b[key] = value
	}
}

func setList[T any](b block, key string, values []T) {
	if len(values) > 0 {
		b[key] = values
	}
}

func literalArgs(list []string) []string {
	out := make([]string, len(list))
	for i, text := range list {
		out[i] = nomad.LiteralArg(text)
	}
	return out
}
