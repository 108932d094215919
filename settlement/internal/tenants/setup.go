package tenants

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/ledger"
)

// policyRules is what a customer may do in its namespace. The variables below joule/ hold encrypted secrets.
const policyRules = `# Written by joule server, which replaces it.
namespace %q {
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

// PolicyName returns the name of a namespace's policy in Nomad.
func PolicyName(namespace string) string {
	if name := "joule-customer-" + namespace; nomadName.MatchString(name) {
		return name
	}
	return fmt.Sprintf("joule-hashed-%x", sha256.Sum256([]byte(namespace)))
}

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
	if Status(err) == http.StatusNotFound {
		_, err = t.nomad.Namespaces().Register(&api.Namespace{Name: namespace, Description: "A customer of Joule"}, write(ctx, ""))
	}
	if err != nil {
		return fmt.Errorf("create Nomad's namespace %s: %w", namespace, err)
	}
	if r == noACLs {
		return nil
	}
	policy := &api.ACLPolicy{Name: PolicyName(namespace), Description: "A customer of Joule", Rules: fmt.Sprintf(policyRules, namespace)}
	if t.Policy.AllowHostResources {
		policy.Rules += hostVolumeRules
	}
	if _, err := t.nomad.ACLPolicies().Upsert(policy, write(ctx, "")); err != nil {
		return fmt.Errorf("write Nomad's policy %s: %w", policy.Name, err)
	}
	return nil
}

// HasNamespace reports whether Nomad has a namespace of this name.
func (t *Tenants) HasNamespace(ctx context.Context, name string) (bool, error) {
	if err := t.Managed(ctx); err != nil { // a limited token may not see it
		return false, err
	}
	_, _, err := t.nomad.Namespaces().Info(name, query(ctx, ""))
	if Status(err) == http.StatusNotFound {
		return false, nil
	}
	return true, err
}

// tokenLifetime is within the 24 hours that Nomad allows by default. A token is used for half of it,
// so that a stream that begins late still has hours.
const tokenLifetime = 12 * time.Hour

// Token returns a Nomad token for one namespace; "" if Nomad has no ACLs. It never leaves this server's memory.
func (t *Tenants) Token(ctx context.Context, namespace string) (string, error) {
	entry, _ := t.tokens.LoadOrStore(namespace, &cached[string]{})
	return entry.(*cached[string]).get(tokenLifetime/2, func() (string, error) {
		if err := t.SetUp(ctx, namespace); err != nil {
			return "", err
		}
		if r, err := t.ownRights(ctx); err != nil || r == noACLs {
			return "", err
		}
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		token, _, err := t.nomad.ACLTokens().Create(&api.ACLToken{
			Name: "joule server " + t.server + " for " + namespace, Type: "client",
			Policies: []string{PolicyName(namespace)}, ExpirationTTL: tokenLifetime,
		}, write(ctx, ""))
		if err != nil {
			return "", fmt.Errorf("create a Nomad token for %s: %w", namespace, err)
		}
		return token.SecretID, nil
	})
}

// Refused notes that Nomad has refused a namespace's token, as it does after a restore of its state.
// The next request gets a new one, but a customer can't have one made more often than every 10 s.
func (t *Tenants) Refused(namespace string) {
	entry, found := t.tokens.Load(namespace)
	if !found {
		return
	}
	c := entry.(*cached[string])
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.fetched) > 10*time.Second {
		c.fetched = time.Time{}
	}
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
		complete := hasNamespace[namespace] && (r == noACLs || hasPolicy[PolicyName(namespace)])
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
