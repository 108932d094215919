package admission

import (
	"errors"
	"maps"
	"slices"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/templatecost"
)

// deniedFunctions are the template functions that would reach the supplier's own services and files, since the
// Nomad client renders templates as root on the host. Hosts deny the same functions: see package confinement.
var deniedFunctions = []struct {
	why   string
	names []string
}{
	{"needs Consul, which Joule doesn't have: use nomadVar or nomadService", []string{
		"caLeaf", "caRoots", "connect", "datacenters", "exportedServices", "importedServices", "key", "keyExists", "keyOrDefault",
		"ls", "node", "nodes", "partitions", "peerings", "safeLs", "safeTree", "service", "services", "tree"}},
	{"needs Vault, which Joule doesn't have: use nomadVar or `joule secret`", []string{"pkiCert", "secret", "secrets"}},
	{"would run on the host, outside your task: do this in the task", []string{
		"file", "plugin", "sockaddr", "spew_dump", "spew_printf", "sprig_getHostByName", "writeToFile"}},
	{"would read the host's environment: use env", []string{"sprig_env", "sprig_expandenv"}},
	{"can crash the host's Nomad client: use the template action", []string{"executeTemplate"}},
}

// templateCostMax bounds what a job's templates may cost by their own text. Hosts bound the rest: see package nomadguard.
const templateCostMax = 16 << 20

// checkTemplate adds the template's cost to that of the job's others.
func checkTemplate(t *api.Template, cost *templatecost.Estimator) error {
	if t == nil {
		return refuse("template", "must not be null")
	}
	field := within("template", value(t.DestPath)) + "data"
	parsed, err := parseTemplate(t)
	if errors.Is(err, templatecost.ErrTooManyActions) {
		return nil // hosts deny the same functions
	}
	if err != nil {
		return refuse(field, "%.200s", err)
	}
	for _, function := range slices.Sorted(maps.Keys(parsed.Functions())) {
		if why := whyDenied(function); why != "" {
			return refuse(field, "the function %.64s %s", function, why)
		}
	}
	cost.Add(parsed)
	if cost.Cost() > templateCostMax {
		return refuse(field, "is recursive, or the job's templates would handle more than %d MiB or take about a million steps: do this in the task", templateCostMax>>20)
	}
	return nil
}

func parseTemplate(t *api.Template) (*templatecost.Template, error) {
	return templatecost.Parse(value(t.EmbeddedTmpl), value(t.LeftDelim), value(t.RightDelim))
}

// whyDenied returns "" for a function that templates may call.
func whyDenied(function string) string {
	for _, denied := range deniedFunctions {
		if slices.Contains(denied.names, function) {
			return denied.why
		}
	}
	if !templatecost.IsKnown(function) {
		return "isn't one that Joule allows: see docs/guides/customer/nomad.md"
	}
	return ""
}

// hasUncheckedTemplate reports whether a group has a template whose functions admission can't see.
func hasUncheckedTemplate(group *api.TaskGroup) bool {
	for _, task := range group.Tasks {
		for _, t := range task.Templates {
			_, err := parseTemplate(t)
			if err != nil || value(t.SourcePath) != "" {
				return true
			}
		}
	}
	return false
}
