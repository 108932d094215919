package app

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/internal/jobspec"
	"github.com/joulecloud/joule/internal/cuda"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/secrets"
)

// taskConfig is the part of a task's config that an app has. Nomad stores a block as a list.
type taskConfig struct {
	Image, Command, Budget string
	Args, Secrets, Reach   []string
	Entrypoint             any                 // a job file may have one word instead of a list
	AuthSecret             string              `json:"auth_secret"`
	PullLimit              string              `json:"image_pull_timeout"`
	LogKeep                string              `json:"log_keep"`
	MaxPrice               []map[string]string `json:"max_price"`
	Pool                   []struct {
		ReadyHTTP string `json:"ready_http"`
	}
	Service []struct {
		Port           int
		Names          []string
		Wait           string
		MaxConcurrency int  `json:"max_concurrency"`
		RequireKey     bool `json:"require_key"`
	}
	Mount []mountConfig
}

// specOf is the inverse of HCL; nil if the job isn't an app. It reads the job itself, not a note of
// the flags, so it also sees what somebody has changed in the printed file.
func specOf(job *api.Job) *Spec {
	if job.Meta["joule_app"] == "" || len(job.TaskGroups) != 1 || len(job.TaskGroups[0].Tasks) != 1 {
		return nil
	}
	g, task := job.TaskGroups[0], job.TaskGroups[0].Tasks[0]
	config, err := configOf(task)
	serves := len(config.Pool)+len(config.Service) > 0
	if err != nil || serves && (len(config.Pool) != 1 || len(config.Service) != 1 || g.Scaling == nil || g.Update == nil) {
		return nil
	}
	s := &Spec{Name: *job.ID, Namespace: *job.Namespace, Port: Default().Port, Network: "none", Env: map[string]string{},
		Terms: Terms{Min: *g.Count, Max: *g.Count, OnlySuppliers: List(job.Meta["joule_suppliers"]), NotSuppliers: List(job.Meta["joule_not_suppliers"])}}
	s.SecretsVersion, _ = strconv.ParseUint(job.Meta["joule_secrets"], 10, 64)
	s.MaxHourly, s.MaxStandbyHourly = job.Meta[nomad.MaxHourlyMeta], job.Meta[nomad.MaxStandbyHourlyMeta]
	s.StrictCap = job.Meta[nomad.StrictCapMeta] == "true"
	s.Location, _ = nomad.LocationOf(job.Meta) // the servers have checked it
	s.PulledAt = job.Meta["joule_pulled"]
	_, _ = fmt.Sscan(job.Meta[nomad.SizesMeta], &s.ImageBytes, &s.ModelBytes) // most jobs have none
	s.PublicURL = job.Meta["joule_url"]
	_ = json.Unmarshal([]byte(job.Meta["joule_release"]), &s.Release) // most jobs have none
	s.StartLimit, _ = time.ParseDuration(config.PullLimit)
	switch {
	case serves:
		s.StartLimit, s.Min, s.Max = *g.Update.HealthyDeadline, int(*g.Scaling.Min), int(*g.Scaling.Max)
		s.Idle, _ = time.ParseDuration(fmt.Sprint(g.Scaling.Policy["idle"]))
	case job.Periodic != nil && job.Periodic.Spec != nil:
		s.Schedule = *job.Periodic.Spec
	default:
		s.Worker = true
	}
	if task.KillTimeout != nil {
		s.Drain = *task.KillTimeout
	}
	s.readConfig(config)
	s.readResources(task.Resources)
	if len(g.Networks) > 0 {
		s.Network = "bridge"
	}
	for _, c := range g.Constraints {
		if c.LTarget == "${attr.driver.joule.supplier}" && c.Operand == api.ConstraintSetContainsAny {
			s.Suppliers = List(c.RTarget)
		}
	}
	for name, value := range task.Env {
		if !serves || name != "PORT" || value != fmt.Sprint(s.Port) {
			s.Env[name] = nomad.EnvText(value)
		}
	}
	s.Requires = jobspec.RequirementsOf(job)
	if s.Requires.CUDA != "" {
		delete(s.Env, cuda.DisableVariable)
	}
	if s.Env[jobspec.FunctionPathVariable] != "" { // it follows Concurrency
		delete(s.Env, jobspec.FunctionVariable)
	}
	s.readInit()
	s.readVolumeMeta(job.Meta)
	return s
}

func configOf(task *api.Task) (*taskConfig, error) {
	config := &taskConfig{}
	b, _ := json.Marshal(task.Config) // it came from JSON
	return config, json.Unmarshal(b, config)
}

// List splits text at commas and blanks.
func List(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

func (s *Spec) readConfig(c *taskConfig) {
	s.Image, s.AuthSecret, s.Budget = c.Image, c.AuthSecret, c.Budget
	s.Concurrency, s.Models = usualConcurrency, readModels(c.Mount)
	if len(c.Service) > 0 && len(c.Pool) > 0 {
		service := c.Service[0]
		s.Port, s.Domains, s.RequireKey = service.Port, service.Names, service.RequireKey
		s.Concurrency = cmp.Or(service.MaxConcurrency, usualConcurrency)
		s.Wait, _ = time.ParseDuration(service.Wait)
		_, s.Health, _ = strings.Cut(nomad.ArgText(c.Pool[0].ReadyHTTP), fmt.Sprint("http://127.0.0.1:", s.Port))
	}
	s.LogKeepMiB, _ = strconv.Atoi(strings.TrimSuffix(c.LogKeep, "m"))
	if len(c.MaxPrice) > 0 {
		s.MaxPrice = c.MaxPrice[0]
	}
	entrypoint, isList := c.Entrypoint.([]any)
	if !isList && c.Entrypoint != nil {
		entrypoint = []any{c.Entrypoint}
	}
	for _, word := range entrypoint {
		s.Entrypoint = append(s.Entrypoint, nomad.ArgText(fmt.Sprint(word)))
	}
	if c.Command != "" {
		for _, word := range append([]string{c.Command}, c.Args...) {
			s.Command = append(s.Command, nomad.ArgText(word))
		}
	}
	s.Reach, s.Secrets = c.Reach, map[string]string{}
	for _, entry := range c.Secrets {
		if variable, name, err := secrets.ParseUse(entry); err == nil {
			s.Secrets[variable] = name
		}
	}
}

func (s *Spec) readResources(r *api.Resources) {
	s.CPU, s.MemoryMiB = *r.CPU, *r.MemoryMB
	for _, d := range r.Devices {
		s.GPU, s.GPUs = AnyGPU, int(*d.Count)
		s.takesSlices = !slices.ContainsFunc(d.Constraints, func(c *api.Constraint) bool { return cuda.RefusesSlices(c.RTarget) })
		for _, c := range d.Constraints {
			if c.LTarget == nomad.CardCompute || c.RTarget == cuda.NoSlicePattern {
				continue
			}
			if c.LTarget == nomad.CardMemory {
				s.GPUMemoryMiB = jobspec.GPUMemoryOf(c)
				continue
			}
			s.GPU = cuda.ModelOf(c.RTarget)
		}
	}
}
