package admission

import (
	"fmt"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/confinement"
)

// startRules has the fields with which Nomad would place a job that then fails on every host. A rule converts its
// field, or returns why the job is refused. TestEveryFieldHasADecision lists all other fields.
var startRules = map[string]func(at *site, block any) error{
	"ChangeScript.RunOnFirstRender": on(dropRunOnFirstRender),
	"NetworkResource.Hostname":      on(moveHostname),
	"NetworkResource.Mode":          on(convertModeNone),
	"Port.HostNetwork":              on(warnOfHostNetwork),
	"Service.AddressMode":           on(func(at *site, s *api.Service) error { return at.checkAddressMode(s.AddressMode) }),
	"Service.Identity":              on(dropServiceIdentity),
	"Service.PortLabel":             on(checkServicePort),
	"ServiceCheck.AddressMode":      on(func(at *site, c *api.ServiceCheck) error { return at.checkAddressMode(c.AddressMode) }),
	"Task.Config":                   on(checkConfig),
	"Task.KillSignal":               on(checkKillSignal),
	"TaskArtifact.Chown":            on(dropChown),
	"TaskArtifact.GetterInsecure":   on(warnOfInsecure),
	"TaskGroup.MaxRunDuration":      on(dropMaxRunDuration),
	"Template.DestPath":             on(checkTemplateDestination),
	"Template.Envvars":              on(checkEnvTemplate),
	"Template.SourcePath":           on(checkTemplateSource),
	"VolumeMount.PropagationMode":   on(checkPropagation),
	"WorkloadIdentity.ExtraClaims":  on(dropExtraClaims),
}

// on makes a rule of a function for one type of block.
func on[T any](rule func(*site, *T) error) func(*site, any) error {
	return func(at *site, block any) error { return rule(at, block.(*T)) }
}

// site is the place in a job at which a rule is applied.
type site struct {
	group    *api.TaskGroup
	task     *api.Task // nil outside of one
	field    string
	warnings *[]string

	variables []variables // of the blocks around it
	sequences *int        // how many of the job's checkVariables has read
}

func (at *site) warn(format string, args ...any) {
	*at.warnings = append(*at.warnings, at.field+": "+fmt.Sprintf(format, args...))
}

// MakeStartable applies startRules to a job that has passed Admit, and returns their warnings. Its error is a *Refusal.
func MakeStartable(job *api.Job) (warnings []string, _ error) {
	err := visit(site{warnings: &warnings, sequences: new(0)}, "", reflect.ValueOf(job))
	return warnings, err
}

// visit applies the rules to a value of the job, and to all blocks in it. prefix names the blocks around it.
func visit(at site, prefix string, v reflect.Value) error {
	v = reflect.Indirect(v)
	if v.Kind() == reflect.Slice {
		for i := range v.Len() {
			if err := visit(at, prefix, v.Index(i)); err != nil {
				return err
			}
		}
	}
	if v.Kind() != reflect.Struct {
		return nil
	}
	block := v.Addr().Interface()
	if group, isGroup := block.(*api.TaskGroup); isGroup {
		if len(group.Networks)+countPorts(group) > portsMax {
			return nil // some rules read all ports for each task or service, so such a group is left to its hosts
		}
		at.group = group
	} else if task, isTask := block.(*api.Task); isTask {
		at.task = task
	}
	at.variables = append(slices.Clip(at.variables), variablesOf(block))
	if name := reflect.Indirect(v.FieldByName("Name")); name.IsValid() && prefix != "" {
		prefix = within(strings.TrimSuffix(prefix, ": "), name.String())
	}
	for i := range v.NumField() {
		field := v.Type().Field(i)
		at.field = prefix + nameInJobFile(field)
		if rule := startRules[v.Type().Name()+"."+field.Name]; rule != nil {
			if err := rule(&at, block); err != nil {
				return refuse(at.field, "%.2000v", err)
			}
		}
		if err := visit(at, at.field+": ", v.Field(i)); err != nil {
			return err
		}
	}
	return nil
}

// moveHostname gives each task its group's host name, which Nomad sets only for drivers that make their own networks.
func moveHostname(at *site, network *api.NetworkResource) error {
	if network.Hostname == "" {
		return nil
	}
	for _, task := range at.group.Tasks {
		if task.Config["hostname"] != nil {
			continue
		}
		task.SetConfig("hostname", network.Hostname)
		inTask := *at // the rest of the task's config has been checked
		inTask.task = task
		inTask.variables = append(slices.Clip(at.variables), variablesOf(task))
		if err := inTask.checkVariables(network.Hostname); err != nil {
			return err
		}
	}
	network.Hostname = ""
	at.warn("became config.hostname in the group's tasks")
	return nil
}

// convertModeNone avoids a network of mode "none", which the client of Nomad 1.11 fails to set up.
func convertModeNone(at *site, network *api.NetworkResource) error {
	if network.Mode != "none" || at.task != nil {
		return nil
	}
	if len(at.group.Tasks) > 1 || len(portLabels(at.group.Networks)) > 0 {
		constrain(at.group, api.NewConstraint("${attr.nomad.version}", api.ConstraintVersion, "< 1.11.0"))
		at.warn(`"none" works only on hosts with a Nomad before 1.11: to use any host, write "bridge", or network_mode = "none" in each task's config`)
		return nil
	}
	network.Mode = ""
	for _, task := range at.group.Tasks {
		task.SetConfig("network_mode", "none")
	}
	at.warn(`"none" became network_mode = "none" in the task's config, which works on every host`)
	return nil
}

func warnOfHostNetwork(at *site, port *api.Port) error {
	if port.HostNetwork != "" && port.HostNetwork != "default" {
		at.warn("the job waits for a host whose supplier has set up the network %.64q: remove the line to use any host", port.HostNetwork)
	}
	return nil
}

func (at *site) checkAddressMode(mode string) error {
	if strings.HasPrefix(mode, "alloc") && !hasOwnNetwork(at.group) {
		return fmt.Errorf(`the group has no address of its own (got %.64q): give it network { mode = "bridge" }`, mode)
	}
	return nil
}

func dropServiceIdentity(at *site, service *api.Service) error {
	if service.Identity != nil {
		service.Identity = nil
		at.warn("is ignored, since Joule has no Consul")
	}
	return nil
}

// dropMaxRunDuration removes an untested field. CheckFields has refused it, unless it is zero.
func dropMaxRunDuration(_ *site, group *api.TaskGroup) error {
	group.MaxRunDuration = nil
	return nil
}

// dropRunOnFirstRender removes an untested field. CheckFields has warned of it.
func dropRunOnFirstRender(_ *site, script *api.ChangeScript) error {
	script.RunOnFirstRender = nil
	return nil
}

// dropExtraClaims removes an untested field. CheckFields has warned of it.
func dropExtraClaims(_ *site, identity *api.WorkloadIdentity) error {
	identity.ExtraClaims = nil
	return nil
}

// needsNoLabel matches a service's port that is missing, a number, or has a variable.
var needsNoLabel = regexp.MustCompile(`^\d*$|\$\{`)

// checkServicePort is for a group's services. Nomad checks those of a task itself.
func checkServicePort(at *site, service *api.Service) error {
	if at.task == nil && !needsNoLabel.MatchString(service.PortLabel) && !slices.Contains(portLabels(at.group.Networks), service.PortLabel) {
		return fmt.Errorf("must name a port in the group's network block (got %.64q)", service.PortLabel)
	}
	return nil
}

func checkKillSignal(_ *site, task *api.Task) error {
	if strings.EqualFold(task.KillSignal, "SIGNULL") { // Nomad places no job with any other signal that hosts don't know
		return fmt.Errorf(`ends no program (got %q): leave it out, or write "SIGINT"`, task.KillSignal)
	}
	return nil
}

// dropChown keeps the Nomad client from looking the task's user up among the host's.
func dropChown(at *site, artifact *api.TaskArtifact) error {
	if artifact.Chown && !slices.Contains([]string{"", "root", "nobody"}, at.task.User) {
		artifact.Chown = false
		at.warn("is ignored, since hosts don't know the user %.64q: copy the files in the task to change them", at.task.User)
	}
	return nil
}

func warnOfInsecure(at *site, artifact *api.TaskArtifact) error {
	if value(artifact.GetterInsecure) {
		at.warn("hosts verify the server's certificate all the same: if it is invalid, use http:// and a checksum")
	}
	return nil
}

// mayHaveFiles reports whether the task's directory can have files before its templates are rendered.
func (at *site) mayHaveFiles() bool {
	return len(at.task.Artifacts) > 0 || at.task.DispatchPayload != nil || value(value(at.group.EphemeralDisk).Sticky)
}

// nomadDirs are the directories that the Nomad client makes, from the task's own.
var nomadDirs = []string{".", "local", "secrets", "private", "tmp", "../alloc", "../alloc/data", "../alloc/logs", "../alloc/tmp"}

func checkTemplateDestination(_ *site, template *api.Template) error {
	written := value(template.DestPath)
	destination, _ := confinement.TaskPath(written) // Admit has checked it
	if written != "" && slices.Contains(nomadDirs, destination) {
		return fmt.Errorf(`is a directory (got %.100q): name a file, such as "local/app.conf"`, written)
	}
	return nil
}

// checkEnvTemplate refuses a line at which the Nomad client would stop reading the rendered variables.
func checkEnvTemplate(_ *site, template *api.Template) error {
	if !value(template.Envvars) {
		return nil
	}
	parsed, err := parseTemplate(template)
	if err != nil {
		return nil // Admit has passed it as too long to be checked
	}
	for _, line := range parsed.ConstantLines() {
		line = strings.TrimSpace(line)
		if line != "" && line[0] != '#' && !strings.Contains(line, "=") {
			return fmt.Errorf("each line of the data must be NAME=VALUE or a # comment (got %.32q): write a value with several lines by toJSON", line)
		}
	}
	return nil
}

// checkTemplateSource refuses a file that nothing can have put into the task's new directory.
func checkTemplateSource(at *site, template *api.Template) error {
	source, _ := confinement.TaskPath(value(template.SourcePath)) // Admit has checked it
	mayExist := at.mayHaveFiles() || strings.HasPrefix(source, "../") || strings.Contains(source, "${")
	if source != "." && !mayExist {
		return fmt.Errorf(`no host has this file (got %.100q): write data = file("%.64s"), or download it as an artifact`, source, path.Base(source))
	}
	return nil
}

func checkPropagation(_ *site, mount *api.VolumeMount) error {
	if mode := value(mount.PropagationMode); mode == "bidirectional" {
		return fmt.Errorf(`must be "private" or "host-to-task" (got %q)`, mode)
	}
	return nil
}
