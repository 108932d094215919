package admission

import (
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/go-viper/mapstructure/v2"
	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/taskconfig"
)

// Convert rewrites what a job has written for Docker, Podman or Consul, whichever of those drivers or ours it names,
// and returns a warning for each change. It leaves nulls for Check to refuse. Its error is a *Refusal.
func Convert(job *api.Job, p Policy) ([]string, error) {
	if job == nil {
		return nil, nil
	}
	var warnings []string
	for _, group := range job.TaskGroups {
		if group == nil {
			continue
		}
		prefix := within("group", value(group.Name))
		c := conversion{group: group, policy: p}
		if err := c.convertGroup(); err != nil {
			return nil, prefixed(prefix, err)
		}
		for _, warning := range c.warnings {
			warnings = append(warnings, prefix+warning)
		}
	}
	var c conversion
	c.dropForeignConstraints("", &job.Constraints, &job.Affinities)
	return append(warnings, c.warnings...), nil
}

// ConvertJSON is Convert for an estimate, which prices a job whatever the operator's policy is.
func ConvertJSON(text string) (string, error) {
	var job api.Job
	if err := json.Unmarshal([]byte(text), &job); err != nil {
		return "", err
	}
	if _, err := Convert(&job, Policy{AllowHostResources: true}); err != nil {
		return "", err
	}
	converted, err := json.Marshal(job)
	return string(converted), err
}

func isForeign(task *api.Task) bool {
	return task != nil && (task.Driver == "docker" || task.Driver == "podman")
}

// conversion converts one group.
type conversion struct {
	group    *api.TaskGroup
	policy   Policy
	warnings []string

	httpChecks int // so far
}

func (c *conversion) warn(field, format string, args ...any) {
	c.warnings = append(c.warnings, field+": "+fmt.Sprintf(format, args...))
}

func (c *conversion) convertGroup() error {
	tasks := slices.DeleteFunc(slices.Clone(c.group.Tasks), func(task *api.Task) bool { return !isForeign(task) && value(task).Driver != Driver })
	for _, task := range tasks {
		prefix := within("task", task.Name)
		if err := c.checkDockerConfig(prefix, task); err != nil {
			return prefixed(prefix, err)
		}
		if isForeign(task) {
			c.warn(prefix+"driver", "%q became %q, which accepts the same configuration", task.Driver, Driver)
		}
		c.dropForeignConstraints(prefix, &task.Constraints, &task.Affinities)
	}
	c.dropForeignConstraints("", &c.group.Constraints, &c.group.Affinities)
	if err := c.convertNetwork(tasks); err != nil {
		return err
	}
	c.convertServices("", c.group.Services, checkablePorts(c.group))
	ports := checkable{labels: portLabels(c.group.Networks)}
	for _, task := range tasks {
		c.convertServices(within("task", task.Name), task.Services, ports)
		moveDefaultIdentity(task)
		task.Driver = Driver
	}
	return nil
}

// checkDockerConfig refuses the keys with which the task would fail on every host.
func (c *conversion) checkDockerConfig(prefix string, task *api.Task) error {
	var keys struct {
		taskconfig.OtherKeys `codec:",squash"`

		Volumes []string
		Mount   []struct{ Type, Source string }
		Mounts  []struct{ Type, Source string }
	}
	config := maps.Clone(task.Config)
	if !isForeign(task) { // only its host can fill in the variables
		maps.DeleteFunc(config, func(_ string, v any) bool {
			text, _ := v.(string)
			return strings.Contains(text, "${")
		})
	}
	if err := decodeConfig(config, &keys); err != nil {
		return err
	}
	if err := taskconfig.CheckOtherKeys(&keys.OtherKeys); err != nil {
		return refuse("config", "%.2000v", err)
	}
	var field, hostPath string
	for _, volume := range keys.Volumes {
		if source, _, _ := strings.Cut(volume, ":"); isHostPath(source) {
			field, hostPath = "config.volumes", source
		}
	}
	for _, mount := range slices.Concat(keys.Mount, keys.Mounts) {
		if mount.Type == "bind" && isHostPath(mount.Source) {
			field, hostPath = "config.mount", mount.Source
		}
	}
	const advice = "use a path such as local/data, or a named volume"
	switch {
	case hostPath == "" || c.policy.AllowHostResources:
	case isForeign(task):
		return refuse(field, "a host's paths aren't for rent here (got %.200q): %s", hostPath, advice)
	default: // a job for Joule may be meant for a supplier's allow_paths
		c.warn(prefix+field, "the task fails on every host whose supplier hasn't allowed the path %.200q: %s", hostPath, advice)
	}
	return nil
}

// decodeConfig reads some keys of a task's config. Like Nomad, it takes "true" for true, and a block for a list of one block.
func decodeConfig(config map[string]any, into any) error {
	decoder, err := mapstructure.NewDecoder(&mapstructure.DecoderConfig{TagName: "codec", WeaklyTypedInput: true, Result: into})
	if err == nil {
		err = decoder.Decode(config)
	}
	if err != nil {
		return refuse("config", "%.2000v", err)
	}
	return nil
}

// taskDirectory matches the directories that Nomad makes for a task, as the task sees them.
var taskDirectory = regexp.MustCompile(`^/(alloc|local|secrets)(/|$)`)

func isHostPath(source string) bool {
	return path.IsAbs(source) && !taskDirectory.MatchString(path.Clean(source))
}

// foreignAttribute matches the attributes of programs that Joule's hosts don't offer.
var foreignAttribute = regexp.MustCompile(`^\$\{(attr\.)?(driver\.(docker|podman)|consul)[.}]`)

func (c *conversion) dropForeignConstraints(prefix string, constraints *[]*api.Constraint, affinities *[]*api.Affinity) {
	drop := func(block, attribute string) bool {
		if !foreignAttribute.MatchString(attribute) {
			return false
		}
		c.warn(prefix+within(block, attribute)+"attribute", "no host has it, so the %s was removed", block)
		return true
	}
	*constraints = slices.DeleteFunc(*constraints, func(k *api.Constraint) bool { return drop("constraint", value(k).LTarget) })
	*affinities = slices.DeleteFunc(*affinities, func(a *api.Affinity) bool { return drop("affinity", value(a).LTarget) })
}
