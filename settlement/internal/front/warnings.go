package front

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
)

// The checks that tell a customer where a job won't do what its file says.

// warningsMax bounds the warnings in one answer.
const warningsMax = 50

// warn adds warnings to a successful answer. The nomad CLI prints them.
func (r *request) warn(warnings ...string) {
	r.warnings = append(r.warnings, warnings...)
	if len(r.warnings) > 0 {
		r.editAnswer = editObject(r.addWarnings)
	}
}

func (r *request) addWarnings(answer map[string]json.RawMessage) (err error) {
	shown := r.warnings
	if more := len(shown) - warningsMax; more > 0 {
		shown = append(shown[:warningsMax:warningsMax], fmt.Sprintf("and %d more", more))
	}
	var text string
	_ = json.Unmarshal(answer["Warnings"], &text) // there may be none
	answer["Warnings"], err = json.Marshal(strings.TrimSpace(text + "\n* " + strings.Join(shown, "\n* ")))
	return err
}

// nomadAgent describes the Nomad behind the front.
type nomadAgent struct {
	Region  string
	Version struct{ Version string }
}

// readAgent isn't cached: few requests need it, and an operator may upgrade Nomad at any time.
func (r *request) readAgent() (nomadAgent, error) {
	var self struct{ Config nomadAgent }
	err := r.read("/v1/agent/self", nil, &self)
	return self.Config, err
}

// needNomad refuses a feature that the Nomad behind the front is too old for.
func (r *request) needNomad(feature, version string) error {
	agent, err := r.readAgent()
	if err != nil {
		return err
	}
	if !admission.HasVersion(agent.Version.Version, version) {
		return refuse(http.StatusNotImplemented, "%s need Nomad %s, and this cluster has %s", feature, version, agent.Version.Version)
	}
	return nil
}

// decodeAll is decode for a body of which no field may be lost silently.
func (r *request) decodeAll(v any) error {
	if err := r.decode(v); err != nil {
		return err
	}
	fields := admission.NewFields(r.received, v)
	if len(fields) == 0 {
		return nil
	}
	agent, err := r.readAgent()
	if err != nil {
		return err
	}
	warnings, err := admission.CheckFields(fields, agent.Version.Version)
	r.warn(warnings...)
	return err
}

// warnOfRegion warns if the job or its request names another region. The front serves only its own.
func (r *request) warnOfRegion(job *api.Job, write api.WriteRequest) error {
	asked := []string{r.in.URL.Query().Get("region"), write.Region}
	if job.Region != nil {
		asked = append(asked, *job.Region)
	}
	asked = slices.DeleteFunc(asked, func(region string) bool { return region == "" || region == api.GlobalRegion })
	if len(asked) == 0 {
		return nil
	}
	agent, err := r.readAgent()
	if err != nil {
		return err
	}
	for _, region := range asked {
		if region != agent.Region {
			r.warn(fmt.Sprintf("region: %.64q is ignored: the job runs in this cluster's region, %q. To choose hosts, use datacenters or a constraint", region, agent.Region))
			break
		}
	}
	return nil
}

// checkPlacement warns of a job that no host could take, and refuses a node pool that Nomad doesn't have.
// The mirror of Nomad must be current.
func (r *request) checkPlacement(job *api.Job) error {
	datacenters := r.Tenants.State.Datacenters()
	warning := admission.PlacementWarning(job, datacenters)
	if warning == "" {
		return nil
	}
	r.warn(warning)
	pool := admission.NodePoolOf(job)
	if pool == api.NodePoolDefault || len(datacenters[pool]) > 0 {
		return nil
	}
	var pools []api.NodePool
	if err := r.read("/v1/node/pools", nil, &pools); err != nil {
		return err
	}
	if !slices.ContainsFunc(pools, func(p api.NodePool) bool { return p.Name == pool }) {
		return &admission.Refusal{Field: "node_pool", Why: fmt.Sprintf("this cluster has no such pool (got %.64q): remove the line", pool)}
	}
	return nil
}
