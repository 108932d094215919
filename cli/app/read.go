package app

import (
	"cmp"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/secrets"
)

// taskConfig is the part of a task's config that the template writes. Nomad stores a block as a list.
type taskConfig struct {
	Image, Command, Budget string
	Args, Secrets, Reach   []string
	AuthSecret             string              `json:"auth_secret"`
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
	var config taskConfig
	if b, err := json.Marshal(task.Config); err != nil || json.Unmarshal(b, &config) != nil || len(config.Pool) != 1 || len(config.Service) != 1 || g.Scaling == nil || g.Update == nil {
		return nil
	}
	s := &Spec{Name: *job.ID, Namespace: *job.Namespace, StartLimit: *g.Update.HealthyDeadline, Network: "none", Env: map[string]string{},
		Terms: Terms{Min: int(*g.Scaling.Min), Max: int(*g.Scaling.Max), OnlySuppliers: List(job.Meta["joule_suppliers"])}}
	s.SecretsVersion, _ = strconv.ParseUint(job.Meta["joule_secrets"], 10, 64)
	s.MaxHourly, s.MaxStandbyHourly = job.Meta[nomad.MaxHourlyMeta], job.Meta[nomad.MaxStandbyHourlyMeta]
	s.PulledAt = job.Meta["joule_pulled"]
	_, _ = fmt.Sscan(job.Meta["joule_sizes"], &s.ImageBytes, &s.ModelBytes) // most jobs have none
	s.Idle, _ = time.ParseDuration(fmt.Sprint(g.Scaling.Policy["idle"]))
	if task.KillTimeout != nil {
		s.Drain = *task.KillTimeout
	}
	s.readConfig(&config)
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
		if name != "PORT" || value != fmt.Sprint(s.Port) {
			s.Env[name] = nomad.EnvText(value)
		}
	}
	return s
}

// List splits text at commas and blanks.
func List(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

func (s *Spec) readConfig(c *taskConfig) {
	s.Image, s.AuthSecret, s.Budget, s.Port, s.Domains = c.Image, c.AuthSecret, c.Budget, c.Service[0].Port, c.Service[0].Names
	s.LogKeepMiB, _ = strconv.Atoi(strings.TrimSuffix(c.LogKeep, "m"))
	_, s.Health, _ = strings.Cut(nomad.ArgText(c.Pool[0].ReadyHTTP), fmt.Sprint("http://127.0.0.1:", s.Port))
	if len(c.MaxPrice) > 0 {
		s.MaxPrice = c.MaxPrice[0]
	}
	if c.Command != "" {
		for _, word := range append([]string{c.Command}, c.Args...) {
			s.Command = append(s.Command, nomad.ArgText(word))
		}
	}
	s.Wait, _ = time.ParseDuration(c.Service[0].Wait)
	s.Concurrency, s.RequireKey, s.Models = cmp.Or(c.Service[0].MaxConcurrency, usualConcurrency), c.Service[0].RequireKey, readModels(c.Mount)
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
		for _, c := range d.Constraints {
			s.GPU = strings.ReplaceAll(strings.TrimSuffix(strings.TrimPrefix(c.RTarget, gpuPrefix), gpuSuffix), `\`, "")
		}
	}
}
