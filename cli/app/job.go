package app

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/internal/cuda"
	"github.com/joulecloud/joule/settlement/nomad"
)

// AnyGPU is the model that every card matches.
const AnyGPU = "any"

// jobComments explain the printed job's less obvious keys.
var jobComments = map[string]string{
	"joule_app":         "`joule deploy` may change this job",
	nomad.MaxHourlyMeta: "the price cap per task, in USD",
	nomad.StrictCapMeta: "the cap also limits what the task's usage costs",
	"joule_release":     "`joule deploy` runs this command before a new version",
	"joule_url":         "the health check carries this host name and scheme",
	"joule_pulled":      "another time makes hosts look the image's tag up again",
	nomad.CUDAMeta:      "the CUDA version of the image; hosts that suit it are preferred",
	nomad.SizesMeta:     "bytes of the image and the models, which a host's cache must hold",
	"joule_secrets":     "another number restarts the tasks with the secrets' new values",
	"min":               "tasks, standbys included",
}

// HCL returns the app's job file.
func (s *Spec) HCL() ([]byte, error) { return jobspec.HCL(s.job(), jobComments), nil }

func (s *Spec) job() *api.Job {
	spec := s.jobSpec()
	job, group, task := spec.Job()
	s.addMeta(job)
	task.Config["init"] = true
	task.KillTimeout = new(cmp.Or(s.Drain, usualDrain))
	group.Constraints = append(spec.HostConstraints(), spec.PriceConstraints()...)
	if !s.Workers || s.Checked { // a map repeats what a lost supplier had, so it can follow the price
		group.Spreads = []*api.Spread{{Attribute: jobspec.Attribute("supplier"), Weight: new(int8(100))}}
	}
	if s.Schedule != "" && !s.once {
		job.Periodic = &api.PeriodicConfig{Spec: new(s.Schedule), ProhibitOverlap: new(true)}
	}
	s.addInit(group, task)
	if s.isBatch() {
		return job
	}

	if !s.Workers {
		group.Count = new(s.count(2))
	}
	progressLimit := max(s.StartLimit, *task.KillTimeout) + time.Second // Nomad wants it above both
	group.Update = &api.UpdateStrategy{Canary: new(1), AutoPromote: new(true), AutoRevert: new(true), HealthCheck: new("task_states"),
		MinHealthyTime: new(3 * time.Second), HealthyDeadline: new(s.StartLimit), ProgressDeadline: &progressLimit}
	group.RestartPolicy = &api.RestartPolicy{Attempts: new(2), Interval: new(5 * time.Minute), Delay: new(2 * time.Second), Mode: new("fail")}
	group.ReschedulePolicy = &api.ReschedulePolicy{Delay: new(5 * time.Second), MaxDelay: new(2 * time.Minute)}
	if s.Serves() {
		group.Scaling = s.scaling()
	}
	return job
}

func (s *Spec) jobSpec() *jobspec.Spec {
	spec := &jobspec.Spec{
		Name: s.Name, Namespace: s.Namespace, GroupName: s.Name, TaskName: "app", Batch: s.isBatch(),
		Image: s.Image, Entrypoint: s.Entrypoint, Command: s.Command, Env: map[string]string{}, PullLimit: s.StartLimit, LogKeep: fmt.Sprint(s.LogKeepMiB, "m"),
		CPU: s.CPU, MemoryMiB: s.MemoryMiB, GPUs: s.GPUs, GPUPattern: s.gpuPattern(), TakesSlices: s.takesSlices, GPUMemoryMiB: s.GPUMemoryMiB,
		MaxPrice: s.MaxPrice, Budget: s.Budget, MaxHourly: s.MaxHourly, MaxStandbyHourly: s.MaxStandbyHourly, StrictCap: s.StrictCap,
		Secrets: s.Secrets, AuthSecret: s.AuthSecret, Suppliers: s.Suppliers, NotSuppliers: s.NotSuppliers, Location: s.Location, Reach: s.Reach,
		Mounts: s.Mounts, Models: s.Models, ImageBytes: s.ImageBytes, ModelBytes: s.ModelBytes, Requires: s.Requires, RequireKey: s.RequireKey,
	}
	if s.Network == "bridge" { // an app's "none" is a group without a network
		spec.Network = s.Network
	}
	if s.Serves() {
		spec.Service = s.service()
		spec.Env["PORT"] = fmt.Sprint(s.Port)
	}
	maps.Copy(spec.Env, s.Env)
	if s.Env[jobspec.FunctionPathVariable] != "" { // also after --concurrency, or a rollback
		spec.Env[jobspec.FunctionVariable] = fmt.Sprint(s.Concurrency)
	}
	return spec
}

func (s *Spec) service() *jobspec.Service {
	service := &jobspec.Service{Port: s.Port, Wait: s.Wait, Domains: s.Domains}
	if s.Health != "" {
		service.ReadyURL = fmt.Sprintf("http://127.0.0.1:%d%s", s.Port, s.Health)
	}
	if s.Concurrency != usualConcurrency {
		service.MaxConcurrency = s.Concurrency
	}
	return service
}

func (s *Spec) scaling() *api.ScalingPolicy {
	policy := map[string]any{"idle": jobspec.ShortDuration(cmp.Or(s.Idle, usualIdle))}
	if s.Workers {
		policy["standby"] = 0
	}
	return &api.ScalingPolicy{Min: new(int64(s.Min)), Max: new(int64(s.Max)), Policy: policy}
}

// addMeta records the settings that have no place of their own in a job.
func (s *Spec) addMeta(job *api.Job) {
	meta := map[string]string{"joule_app": "1", "joule_suppliers": strings.Join(s.OnlySuppliers, ","), "joule_url": s.PublicURL, "joule_pulled": s.PulledAt}
	meta["joule_not_suppliers"] = strings.Join(s.NotSuppliers, ",")
	s.addVolumeMeta(meta)
	if len(s.Release) > 0 {
		text, _ := json.Marshal(s.Release) // strings can't fail
		meta["joule_release"] = string(text)
	}
	if s.SecretsVersion != 0 {
		meta["joule_secrets"] = fmt.Sprint(s.SecretsVersion)
	}
	for key, value := range meta {
		if value != "" {
			job.SetMeta(key, value)
		}
	}
}

// count brings a number of tasks within the bounds. A new version needs one to be tried on.
func (s *Spec) count(n int) int { return min(max(n, s.Min, 1), s.Max) }

func (s *Spec) gpuPattern() string {
	pattern := GPUPattern(s.GPU)
	if pattern != "" && s.takesSlices {
		return cuda.OlderModelPattern(s.GPU)
	}
	return pattern
}

// GPUPattern returns the regular expression that matches the whole cards of a model. It returns "" for any model.
func GPUPattern(model string) string {
	if model == AnyGPU || model == "" {
		return ""
	}
	return cuda.ModelPattern(model)
}
