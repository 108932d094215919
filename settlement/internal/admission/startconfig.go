package admission

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/dockerkeys"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/secrets"
)

// checkConfig refuses a config that Nomad's servers pass unread, and that every host's driver would refuse.
func checkConfig(at *site, task *api.Task) error {
	values, err := dockerkeys.CheckConfig(task.Config)
	if err != nil {
		return err
	}
	// The servers read the prices and the budget when they open the task's lease.
	if _, err := nomad.NeedOf(&api.Job{}, &api.TaskGroup{Tasks: []*api.Task{{Driver: Driver, Config: task.Config}}}); err != nil {
		return err
	}
	resources := value(task.Resources)
	ports := slices.Concat(portLabels(at.group.Networks), portLabels(resources.Networks))
	memory := max(int(roomOf(task).MemoryMiB), value(resources.MemoryMaxMB))
	for _, v := range values {
		var number int
		_, _ = fmt.Sscan(v.Text, &number) // other text is 0
		switch {
		case strings.Contains(v.Text, "${") || strings.Contains(v.Text, "%{"):
			err = checkVariables(task, v.Text)
		case (v.Path == "ports" || v.Path == "port_map.*") && !slices.Contains(ports, v.Text):
			err = fmt.Errorf("must name a port in the group's network block (got %.64q)", v.Text)
		case v.Path == "memory_hard_limit" && number > memory && value(resources.MemoryMaxMB) >= 0:
			err = fmt.Errorf("must be at most the task's memory of %d (got %d): write memory_max in its resources", memory, number)
		case v.Path == "secrets":
			_, _, err = secrets.ParseUse(v.Text)
		case v.Path == "auth_secret":
			err = secrets.CheckName(v.Text)
		case v.Path == "runtime" && v.Text == "nvidia" && len(resources.Devices) == 0 && task.Config["devices"] == nil:
			err = errors.New(`"nvidia" gives no GPU here: write device "nvidia/gpu" {} in the task's resources`)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", strings.TrimSuffix(v.Path, ".*"), err)
		}
	}
	return checkTaskNetwork(at, task, len(ports) > 0)
}

// checkTaskNetwork keeps a task that needs its host's network on the hosts that share it.
func checkTaskNetwork(at *site, task *api.Task, hasPorts bool) error {
	mode, _ := task.Config["network_mode"].(string)
	if mode == "none" && hasOwnNetwork(at.group) {
		return errors.New(`network_mode: can't be "none" in a group with a network: remove one of the two`)
	}
	implied := hasPorts && !hasOwnNetwork(at.group) && mode != "none" && !mayBeHost(mode)
	if !implied && mode != "host" {
		return nil
	}
	const remedy = `write mode = "bridge" in the group's network block`
	if task.Config["service"] != nil {
		return errors.New("service: needs a network of the task's own, and ports or network_mode ask for the host's: " + remedy)
	}
	if implied {
		at.warn("with ports but no bridge, the task runs only on hosts that share their network: to use any host, %s", remedy)
	}
	require(at.group, hostNetworkAttribute)
	return nil
}

// The host's Nomad client evaluates each text of a config as an HCL template. Patterns find what is meant for a shell or
// for curl, since HCL's parser has no limit on its depth.
var (
	shellVariable = regexp.MustCompile(`(?:^|[^$])(\$\{([A-Za-z_]\w*)([}:#]))`)
	noDirective   = regexp.MustCompile(`(?:^|[^%])(%\{(\w+)\})`)
	hclLoop       = regexp.MustCompile(`[\[{]~?\s*for\s`)
)

// checkVariables refuses a text with a variable that the Nomad client can't have.
func checkVariables(task *api.Task, text string) error {
	for _, match := range noDirective.FindAllStringSubmatch(text, -1) {
		if !slices.Contains([]string{"else", "endif", "endfor"}, match[2]) {
			return fmt.Errorf(`the Nomad client would fail to evaluate %.64q: put the text into the task's env or a template`, match[1])
		}
	}
	hasMore := hclLoop.MatchString(text) || len(value(task.Resources).Devices) > 0 ||
		slices.ContainsFunc(task.Templates, func(t *api.Template) bool { return value(t.Envvars) })
	for _, match := range shellVariable.FindAllStringSubmatch(text, -1) {
		_, inEnv := task.Env[match[2]]
		known := inEnv || hasMore || strings.HasPrefix(match[2], "NOMAD_") || slices.Contains([]string{"true", "false"}, match[2])
		if !known || match[3] != "}" {
			return fmt.Errorf(`the Nomad client would fail to evaluate %.64q: set the variable in the task's env, or write $%.64s for a shell`, match[1], match[2])
		}
	}
	return nil
}
