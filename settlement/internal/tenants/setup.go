package tenants

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/ledger"
)

// policyRules is what a customer may do in its namespace. The variables below joule/ hold encrypted secrets.
const policyRules = `namespace %q {
  capabilities = ["list-jobs", "parse-job", "read-job", "submit-job", "dispatch-job", "scale-job", "read-job-scaling",
    "list-scaling-policies", "read-scaling-policy", "read-logs", "read-fs", "alloc-exec", "alloc-lifecycle"]
  variables {
    path "*" {
      capabilities = ["read", "list", "write", "destroy"]
    }
    path "joule/*" {
      capabilities = ["deny"]
    }
  }
}
`

// hostVolumeRules are added where the operator allows host resources.
const hostVolumeRules = `host_volume "*" {
  policy = "write"
}
`

// nomadName matches the names that Nomad allows for namespaces and policies.
var nomadName = regexp.MustCompile(`^[a-zA-Z0-9-]{1,128}$`)

// SetUp creates a customer's namespace if it is missing, and writes its policy.
func (t *Tenants) SetUp(ctx context.Context, namespace string) error {
	if !nomadName.MatchString(namespace) {
		return fmt.Errorf("namespace: Nomad allows only letters, digits and dashes (got %q)", namespace)
	}
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r, err := t.ownRights(ctx)
	if err != nil {
		return err
	}
	if r == limited {
		return ErrNotManaged
	}
	_, _, err = t.nomad.Namespaces().Info(namespace, query(ctx, ""))
	if StatusOf(err) == http.StatusNotFound {
		_, err = t.nomad.Namespaces().Register(&api.Namespace{Name: namespace, Description: "A customer of Joule"}, write(ctx, ""))
	}
	if err != nil {
		return fmt.Errorf("create Nomad's namespace %s: %w", namespace, err)
	}
	if r == noACLs {
		return nil
	}
	return t.writePolicy(ctx, AllOfNamespace, namespace)
}

// HasNamespace reports whether Nomad has a namespace of this name.
func (t *Tenants) HasNamespace(ctx context.Context, name string) (bool, error) {
	if err := t.Managed(ctx); err != nil { // a limited token may not see it
		return false, err
	}
	_, _, err := t.nomad.Namespaces().Info(name, query(ctx, ""))
	if StatusOf(err) == http.StatusNotFound {
		return false, nil
	}
	return true, err
}

// repair sets up the customers whose namespace or policy is missing, and turns preemption off.
func (t *Tenants) repair(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	r, err := t.ownRights(ctx)
	if err != nil || r == limited {
		return err
	}
	errs := []error{t.turnPreemptionOff(ctx)}
	missing, err := t.missing(ctx, r)
	errs = append(errs, err)
	for _, namespace := range missing {
		errs = append(errs, t.SetUp(ctx, namespace))
	}
	return errors.Join(errs...)
}

// missing returns the namespaces that SetUp hasn't finished.
func (t *Tenants) missing(ctx context.Context, r rights) ([]string, error) {
	customers, err := t.customers()
	if err != nil {
		return nil, err
	}
	namespaces, _, err := t.nomad.Namespaces().List(query(ctx, ""))
	if err != nil {
		return nil, fmt.Errorf("list Nomad's namespaces: %w", err)
	}
	hasNamespace := map[string]bool{}
	for _, n := range namespaces {
		hasNamespace[n.Name] = true
	}
	hasPolicy := map[string]bool{}
	if r == management {
		policies, _, err := t.nomad.ACLPolicies().List(query(ctx, ""))
		if err != nil {
			return nil, fmt.Errorf("list Nomad's policies: %w", err)
		}
		for _, p := range policies {
			hasPolicy[p.Name] = true
		}
	}
	var missing []string
	for namespace, c := range customers {
		complete := hasNamespace[namespace] && (r == noACLs || hasPolicy[AllOfNamespace.policyName(namespace)])
		if !complete && c.Status != ledger.CustomerClosed && nomadName.MatchString(namespace) {
			missing = append(missing, namespace)
		}
	}
	return missing, nil
}

// turnPreemptionOff keeps one customer's job from evicting another's. By default, Nomad lets system jobs do that.
func (t *Tenants) turnPreemptionOff(ctx context.Context) error {
	now, _, err := t.nomad.Operator().SchedulerGetConfiguration(query(ctx, ""))
	if err != nil {
		return fmt.Errorf("read Nomad's scheduler configuration: %w", err)
	}
	config := now.SchedulerConfig
	if config == nil || config.PreemptionConfig == (api.PreemptionConfig{}) {
		return nil
	}
	config.PreemptionConfig = api.PreemptionConfig{}
	if _, _, err := t.nomad.Operator().SchedulerCASConfiguration(config, write(ctx, "")); err != nil {
		return fmt.Errorf("turn Nomad's preemption off: %w", err)
	}
	t.log.InfoContext(ctx, "turned Nomad's preemption off, so that no job evicts another")
	return nil
}
