package front

import (
	"regexp"
	"slices"
	"strings"

	"github.com/joulecloud/joule/settlement/internal/tenants"
)

// route is a part of Nomad's HTTP API that customers may use.
type route struct {
	methods string
	path    string               // a regular expression below /v1/; its one group is the object's ID
	check   func(*request) error // nil: confining the call to the namespace is enough
	scope   tenants.Scope        // of the token that Nomad gets; zero: the whole namespace
	public  bool                 // the answer belongs to no customer
}

const (
	get   = "GET"
	put   = "PUT POST"
	erase = "DELETE"

	// Nomad picks a job's route by the path's end, so a job's ID may have slashes only in these forms.
	jobID  = `([^/]+(?:/(?:run|dispatch|periodic)-[^/]+)*)`
	uuid   = `([0-9a-f-]{36})`
	anyKey = `(.+)`
)

// routes lists everything that customers may call. The first match counts.
var routes = []route{
	{methods: get, path: `status/leader`, check: hideLeader, public: true},
	{methods: get, path: `regions`, public: true},
	{methods: get, path: `namespaces`, check: listOwnNamespace},
	{methods: get, path: `namespace/([^/]+)`, check: ownNamespace},

	{methods: get, path: `jobs`, check: listJobs},
	{methods: put, path: `jobs`, check: register},
	{methods: put, path: `jobs/parse`, check: parse},
	{methods: put, path: `validate/job`, check: validate},
	{methods: get, path: `job/` + jobID + `/(?:allocations|evaluations|summary|versions|deployments|deployment|scale|services|submission)`},
	{methods: put, path: `job/` + jobID + `/plan`, check: plan},
	{methods: put, path: `job/` + jobID + `/revert`, check: revert},
	{methods: put, path: `job/` + jobID + `/scale`, check: scale},
	{methods: put, path: `job/` + jobID + `/dispatch`, check: dispatch},
	{methods: put, path: `job/` + jobID + `/periodic/force`, check: forceRun},
	{methods: put, path: `job/` + jobID + `/evaluate`, check: passOn[evaluateBody]},
	{methods: put, path: `job/` + jobID + `/stable`, check: passOn[stableBody]},
	{methods: put, path: `job/([^/]+)/versions/[^/]+/tag`, check: tagVersion},
	{methods: erase, path: `job/([^/]+)/versions/[^/]+/tag`, check: untagVersion},
	{methods: get, path: `job/` + jobID + `/actions`, check: listActions},
	{methods: get, path: `job/` + jobID},
	{methods: put, path: `job/` + jobID, check: register},
	{methods: erase, path: `job/` + jobID, check: deregister},
	{methods: get, path: `scaling/policies`},
	{methods: get, path: `scaling/policy/` + uuid, check: own("scaling/policy")},

	{methods: get, path: `allocations`},
	{methods: get, path: `allocation/` + uuid + `(?:/services)?`, check: own("allocation")},
	{methods: put, path: `allocation/` + uuid + `/stop`, check: own("allocation")},

	// These reach the task's host.
	{methods: get, path: `(?:client/)?allocation/` + uuid + `/checks`, check: own("allocation"), scope: tenants.Status},
	{methods: get, path: `client/allocation/` + uuid + `/stats`, check: own("allocation"), scope: tenants.Status},
	{methods: get, path: `client/allocation/` + uuid + `/exec`, check: own("allocation"), scope: tenants.Processes},
	{methods: put, path: `client/allocation/` + uuid + `/(?:restart|signal)`, check: ownWithBody[taskBody]("allocation"), scope: tenants.Processes},
	{methods: get, path: `job/` + jobID + `/action`, check: runAction, scope: tenants.Processes},
	{methods: get, path: `client/fs/(?:ls|stat|readat|cat|stream)/` + uuid, check: readFiles, scope: tenants.Files},
	{methods: get, path: `client/fs/logs/` + uuid, check: own("allocation"), scope: tenants.Logs},

	{methods: get, path: `evaluations`},
	{methods: get, path: `evaluation/` + uuid + `(?:/allocations)?`, check: own("evaluation")},
	{methods: get, path: `deployments`},
	{methods: get, path: `deployment/(?:allocations/)?` + uuid, check: own("deployment")},
	{methods: put, path: `deployment/(?:fail|pause|promote|unblock|allocation-health)/` + uuid, check: ownWithBody[deploymentBody]("deployment")},

	{methods: get, path: `services`},
	{methods: get, path: `service/([^/]+)`},
	{methods: get, path: `vars`, check: hideSecrets},
	{methods: get + " " + erase, path: `var/` + anyKey, check: notASecret},
	{methods: put, path: `var/` + anyKey, check: putVariable},
	{methods: put, path: `search(?:/fuzzy)?`, check: search},
	{methods: get, path: `event/stream`, check: ownEvents},
}

var patterns = func() (compiled []*regexp.Regexp) {
	for _, r := range routes {
		compiled = append(compiled, regexp.MustCompile(`^/v1/`+r.path+`$`))
	}
	return compiled
}()

// findRoute returns a call's route and the ID in its path; nil if customers may not make the call.
func findRoute(method, path string) (_ *route, id string) {
	for i, pattern := range patterns {
		match := pattern.FindStringSubmatch(path)
		if match == nil || !slices.Contains(strings.Fields(routes[i].methods), method) {
			continue
		}
		if len(match) > 1 {
			id = match[1]
		}
		return &routes[i], id
	}
	return nil, ""
}
