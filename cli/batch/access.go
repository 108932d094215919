package batch

import (
	"maps"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/settlement/nomad"
)

// detachedLogKeep is how much of a detached run's output the servers keep. Its host may remove its own copy at any time.
const detachedLogKeep = "16m"

// addAccess gives the task its secrets, private names and models, and keeps it to hosts that can provide them.
func (s *Spec) addAccess(task *api.Task) {
	require := func(attribute, operator, value string) {
		task.Constrain(api.NewConstraint("${attr.driver.joule."+attribute+"}", operator, value))
	}
	var uses []string
	for _, variable := range slices.Sorted(maps.Keys(s.Secrets)) {
		uses = append(uses, variable+"="+s.Secrets[variable])
	}
	if len(uses) > 0 {
		task.Config["secrets"] = uses
	}
	if s.AuthSecret != "" {
		task.Config["auth_secret"] = s.AuthSecret
	}
	if s.KeepOutput {
		task.Config["log_keep"] = detachedLogKeep
	}
	if len(s.Reach) > 0 {
		task.Config["reach"] = s.Reach
	}
	if len(uses) > 0 || s.AuthSecret != "" || s.KeepOutput || len(s.Reach) > 0 {
		require("apps", ">=", "1")
	}
	if len(s.Suppliers) > 0 {
		require("supplier", api.ConstraintSetContainsAny, strings.Join(s.Suppliers, ","))
	}
	if s.PullLimit > 0 {
		task.Config["image_pull_timeout"] = s.PullLimit.String()
	}
	if len(s.Models) > 0 {
		task.Config["mount"] = modelMounts(s.Models)
		require("serving", ">=", "1")
	}
	if c, ok := hostapi.CacheConstraint(s.ModelBytes); ok {
		require(c[0], c[1], c[2])
	}
}

func modelMounts(models []hostapi.Model) (mounts []map[string]any) {
	for _, m := range models {
		include := make([]string, len(m.Include))
		for i, pattern := range m.Include {
			include[i] = nomad.LiteralArg(pattern)
		}
		mounts = append(mounts, map[string]any{"type": "model", "source": nomad.LiteralArg(m.Source), "target": nomad.LiteralArg(m.TaskPath),
			"endpoint": nomad.LiteralArg(m.Endpoint), "include": include, "auth_secret": m.AuthSecret})
	}
	return mounts
}

// printDownload shows the latest progress of a task's downloads.
func (f *follower) printDownload(a *api.AllocationListStub) {
	for _, e := range slices.Backward(taskState(a).Events) {
		if hostapi.EventCode(e.Details[hostapi.EventCodeKey]) == hostapi.EventModel {
			f.printStatus("%s: %s", a.NodeName, e.DisplayMessage)
			return
		}
	}
}
