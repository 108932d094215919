package admission

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"
)

// addedIn gives the first version of Nomad that knows a field. An older Nomad drops the field without a word.
// The table has the fields of Nomad's client library that Nomad 1.6 lacks, unless admission refuses or removes them.
var addedIn = map[string]string{
	"Job.UI":                             "1.8.0",
	"JobDispatchRequest.Priority":        "1.10.1",
	"Port.IgnoreCollision":               "1.9.0",
	"Resources.NUMA":                     "1.7.0",
	"Resources.SecretsMB":                "1.8.3",
	"ScalingRequest.JobModifyIndex":      "1.8.2",
	"Service.Identity":                   "1.7.0",
	"Service.Kind":                       "1.10.3",
	"Service.Weights":                    "1.9.2",
	"ServiceCheck.FailuresBeforeWarning": "1.7.3",
	"ServiceCheck.Notes":                 "1.8.1",
	"Task.Actions":                       "1.7.0",
	"Task.Identities":                    "1.7.0",
	"Task.Schedule":                      "1.8.0",
	"TaskArtifact.Chown":                 "1.9.2",
	"TaskArtifact.GetterInsecure":        "1.8.0",
	"TaskGroup.Disconnect":               "1.8.0",
	"TaskGroup.PreventRescheduleOnLost":  "1.7.2",
	"Template.Once":                      "1.10.2",
	"VolumeMount.SELinuxLabel":           "1.8.0",
	"VolumeRequest.Sticky":               "1.10.0",
	"WorkloadIdentity.Audience":          "1.7.0",
	"WorkloadIdentity.ChangeMode":        "1.7.0",
	"WorkloadIdentity.ChangeSignal":      "1.7.0",
	"WorkloadIdentity.Filepath":          "1.9.0",
	"WorkloadIdentity.TTL":               "1.7.0",
}

// untestedFields has the fields of Nomad's client library that no Nomad in Joule's tests knows. Nothing shows what
// a host does with them, so they count as unknown, and startRules removes them.
var untestedFields = []string{"ChangeScript.RunOnFirstRender", "TaskGroup.MaxRunDuration", "WorkloadIdentity.ExtraClaims"}

// runTimeLimits are the fields without which a task would run, and cost money, for longer than its job says.
// The values are their names in a job file.
var runTimeLimits = map[string]string{"taskgroup.maxrunduration": "max_run_duration", "task.schedule": "schedule"}

// NewField is a field that is set in a request, and that Joule or an older Nomad doesn't know.
type NewField struct {
	Path  string // such as `group "web": disconnect`
	Since string // the first version of Nomad that knows it; "": Joule doesn't

	limitsRunTime bool
}

// NewFields compares a JSON body with the Go value into which it was decoded. It passes over fields with zero
// values, since every client sends those.
func NewFields(body []byte, decoded any) []NewField {
	var sent any
	_ = json.Unmarshal(body, &sent) // the caller has decoded it already
	var finder fieldFinder
	finder.walk("", sent, reflect.TypeOf(decoded))
	return finder.found
}

// CheckFields returns warnings about the fields that would be lost with a version of Nomad. It refuses the loss of
// a limit on run time.
func CheckFields(fields []NewField, nomadVersion string) (warnings []string, _ error) {
	for _, field := range fields {
		why := "Joule doesn't know this field"
		if field.Since != "" {
			if HasVersion(nomadVersion, field.Since) {
				continue
			}
			why = fmt.Sprintf("it needs Nomad %s, and this cluster has %s", field.Since, nomadVersion)
		}
		if field.limitsRunTime {
			return nil, refuse(field.Path, "%s, so nothing would stop your tasks in time: remove it, and use `timeout` in the task's command, or a budget", why)
		}
		warnings = append(warnings, field.Path+": is ignored: "+why)
	}
	return warnings, nil
}

// HasVersion reports whether a version of Nomad, such as 1.6.2, is at least the wanted one.
func HasVersion(version, wanted string) bool {
	numbers := func(text string) []int {
		n := make([]int, 3)
		_, _ = fmt.Sscanf(text, "%d.%d.%d", &n[0], &n[1], &n[2]) // what can't be read counts as old
		return n
	}
	return slices.Compare(numbers(version), numbers(wanted)) >= 0
}

type fieldFinder struct {
	found []NewField
}

// walk visits a JSON value of the Go type t. path names the blocks around it.
func (f *fieldFinder) walk(path string, sent any, t reflect.Type) {
	switch t.Kind() {
	case reflect.Pointer:
		f.walk(path, sent, t.Elem())
	case reflect.Slice:
		items, _ := sent.([]any)
		for _, item := range items {
			f.walk(path, item, t.Elem())
		}
	case reflect.Map:
		items, _ := sent.(map[string]any)
		for _, key := range slices.Sorted(maps.Keys(items)) {
			f.walk(path, items[key], t.Elem())
		}
	case reflect.Struct:
		object, _ := sent.(map[string]any)
		f.walkObject(path, object, t)
	default:
	}
}

func (f *fieldFinder) walkObject(path string, object map[string]any, t reflect.Type) {
	if name, _ := object["Name"].(string); name != "" && path != "" {
		path = within(strings.TrimSuffix(path, ": "), name)
	}
	for _, key := range slices.Sorted(maps.Keys(object)) {
		if isZero(object[key]) {
			continue
		}
		limit, isLimit := runTimeLimits[strings.ToLower(t.Name()+"."+key)]
		field, known := t.FieldByNameFunc(func(name string) bool { return strings.EqualFold(name, key) }) // as encoding/json matches
		if !known || slices.Contains(untestedFields, t.Name()+"."+field.Name) {
			name := fmt.Sprintf("%.64q", key)
			if isLimit {
				name = limit
			}
			f.found = append(f.found, NewField{Path: path + name, limitsRunTime: isLimit})
			continue
		}
		name := nameInJobFile(field)
		isConverted := field.Name == "Identities" && isOnlyDefaultIdentity(object[key])
		if since := addedIn[t.Name()+"."+field.Name]; since != "" && !isConverted {
			f.found = append(f.found, NewField{Path: path + name, Since: since, limitsRunTime: isLimit})
		}
		if field.Name == "Job" { // refusals don't name the job either
			f.walk(path, object[key], field.Type)
		} else {
			f.walk(path+name+": ", object[key], field.Type)
		}
	}
}

// isOnlyDefaultIdentity reports whether moveDefaultIdentity empties a list.
func isOnlyDefaultIdentity(sent any) bool {
	list, _ := sent.([]any)
	if len(list) != 1 {
		return false
	}
	identity, _ := list[0].(map[string]any)
	name, _ := identity["Name"].(string)
	return isDefaultIdentity(name)
}

func nameInJobFile(field reflect.StructField) string {
	if name, _, _ := strings.Cut(field.Tag.Get("hcl"), ","); name != "" {
		return name
	}
	return field.Name
}

func isZero(sent any) bool {
	switch sent := sent.(type) {
	case []any:
		return len(sent) == 0
	case map[string]any:
		return len(sent) == 0
	}
	return sent == nil || sent == false || sent == "" || sent == 0.0
}
