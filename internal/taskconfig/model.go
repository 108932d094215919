package taskconfig

import (
	"fmt"
	"path"
	"slices"

	"github.com/joulecloud/joule/internal/model"
	"github.com/joulecloud/joule/internal/secretname"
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

// jobModels converts the mount blocks of type "model".
func (k *PeerKeys) jobModels() (models []Model, _ error) {
	for i, m := range slices.Concat(k.Mount, k.Mounts) {
		var include []string
		if m.Include != nil {
			include = *m.Include
		}
		if m.Type != "model" {
			if len(include) > 0 || m.Endpoint != "" || m.AuthSecret != "" {
				return nil, fmt.Errorf("mount[%d]: include, endpoint and auth_secret need type = \"model\" (got %q)", i, m.Type)
			}
			continue
		}
		mounted := Model{Source: m.Source, Endpoint: m.Endpoint, Include: include, TaskPath: m.Target, AuthSecret: m.AuthSecret}
		if err := mounted.Validate(); err != nil {
			return nil, fmt.Errorf("mount[%d].%w", i, err)
		}
		if err := secretname.Check(m.AuthSecret); err != nil && m.AuthSecret != "" {
			return nil, fmt.Errorf("mount[%d].auth_secret: %w", i, err)
		}
		models = append(models, mounted)
	}
	if len(models) > ModelsMax {
		return nil, fmt.Errorf("mount: at most %d models (got %d)", ModelsMax, len(models))
	}
	return models, nil
}
