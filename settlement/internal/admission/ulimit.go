package admission

import (
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/linuxnames"
)

// ulimitsOf returns a task's limits by name, without those that Nomad has yet to fill in.
func ulimitsOf(task *api.Task) map[string]string {
	var keys struct{ Ulimit map[string]string }
	_ = decodeConfig(task.Config, &keys) // checkConfig refuses other types
	maps.DeleteFunc(keys.Ulimit, func(_, text string) bool { return strings.Contains(text, "${") })
	return keys.Ulimit
}

// checkUlimits refuses the limits that every host would refuse.
func checkUlimits(task *api.Task) error {
	limits := ulimitsOf(task)
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		if _, _, err := linuxnames.ParseUlimit(name, limits[name]); err != nil {
			return refuse("config", "%v", err)
		}
	}
	return nil
}

func ulimitWarnings(task *api.Task) (warnings []string) {
	limits := ulimitsOf(task)
	for _, name := range slices.Sorted(maps.Keys(limits)) {
		if _, hard, _ := linuxnames.ParseUlimit(name, limits[name]); hard == math.MaxUint64 {
			warnings = append(warnings, "config.ulimit."+name+": a task gets its host's own limit at most")
		}
	}
	return warnings
}
