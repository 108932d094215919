package hostapi

import (
	"fmt"
	"path"

	"github.com/joulecloud/joule/internal/model"
)

// ModelsMax is how many models a task may mount.
const ModelsMax = 16

// Model is a set of files that the host downloads once, and mounts read-only.
type Model struct {
	Source     string   `json:"source"`             // hf://…, oci://… or a URL with #sha256=
	Endpoint   string   `json:"endpoint,omitempty"` // of the hub; "": Hugging Face's
	Include    []string `json:"include,omitempty"`  // patterns; none: all files
	TaskPath   string   `json:"task_path"`
	AuthSecret string   `json:"auth_secret,omitempty"` // the secret with its token
	Token      string   `json:"-"`                     // that secret's value, only in hostd's memory
}

// Validate returns the first fault, with the job's key and its value.
func (m *Model) Validate() error {
	source, err := model.Parse(m.Source)
	if err != nil {
		return fmt.Errorf("source: %w", err)
	}
	if _, err := model.Endpoint(m.Endpoint); err != nil {
		return fmt.Errorf("endpoint: %w", err)
	}
	if m.Endpoint != "" && source.Kind != model.Hub {
		return fmt.Errorf("endpoint: is only for hf:// sources (got %.200q)", m.Endpoint)
	}
	if err := model.CheckPatterns(m.Include); err != nil {
		return fmt.Errorf("include: %w", err)
	}
	if !path.IsAbs(m.TaskPath) || path.Clean(m.TaskPath) == "/" {
		return fmt.Errorf("target: must be an absolute path such as /models/name (got %.200q)", m.TaskPath)
	}
	return nil
}

// A host publishes the size of its cache as driver.joule.cache_mib. Hosts from before that attribute would fail
// a constraint on it, so a small cache also sets driver.joule.cache_below.N for each of these sizes above it.
const cacheStepMin, cacheStepMax = 128, 16 << 10 // MiB

// CacheSteps returns the sizes in MiB that a cache is below.
func CacheSteps(cacheMiB int64) (steps []int64) {
	for step := int64(cacheStepMin); step <= cacheStepMax; step *= 2 {
		if cacheMiB < step {
			steps = append(steps, step)
		}
	}
	return steps
}

// CacheConstraint returns the driver's attribute, the operator and the value that keep a job away from hosts
// whose cache can't hold so many bytes. ok is false if every cache can.
func CacheConstraint(bytes int64) (constraint [3]string, ok bool) {
	mib := (bytes + 1<<20 - 1) >> 20
	steps := CacheSteps(mib)
	switch {
	case mib <= cacheStepMin/2:
		return constraint, false
	case len(steps) == 0:
		return [3]string{"cache_mib", ">=", fmt.Sprint(mib)}, true
	}
	return [3]string{fmt.Sprint("cache_below.", steps[0]), "!=", "true"}, true
}
