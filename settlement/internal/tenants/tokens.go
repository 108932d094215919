package tenants

import (
	"context"
	"fmt"
	"time"

	"crypto/sha256"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/nomad"
)

// A Scope says what a Nomad token may do in its namespace. Nomad shows the host of a task the token of each
// call for that task's logs, files or processes, so those calls get no more rights than they need.
type Scope struct {
	name  string
	rules string // with the namespace as its argument
}

// The scopes.
var (
	AllOfNamespace = Scope{"customer", policyRules}
	Logs           = Scope{"logs", `namespace %q { capabilities = ["read-logs"] }`}
	Files          = Scope{"files", `namespace %q { capabilities = ["read-fs"] }`}
	Status         = Scope{"status", `namespace %q { capabilities = ["read-job"] }`}
	Processes      = Scope{"processes", `namespace %q { capabilities = ["alloc-exec", "alloc-lifecycle"] }`}

	nodes = Scope{"nodes", `node { policy = "read" }%.0s`}
)

// tokenLifetime is within the 24 hours that Nomad allows by default. A token is used for half of it,
// so that a stream that begins late still has hours.
const tokenLifetime = 12 * time.Hour

type tokenKey struct {
	scope     Scope
	namespace string
}

// Token returns a Nomad token for one namespace; "" if Nomad has no ACLs. This server keeps it only in memory.
func (t *Tenants) Token(ctx context.Context, scope Scope, namespace string) (string, error) {
	entry, _ := t.tokens.LoadOrStore(tokenKey{scope, namespace}, &cached[string]{})
	return entry.(*cached[string]).get(tokenLifetime/2, func() (string, error) { return t.newToken(ctx, scope, namespace) })
}

// HostToken returns the token for this server's own calls to a host: for the logs in a namespace, or with ""
// for a node's statistics.
func (t *Tenants) HostToken(ctx context.Context, namespace string) (string, error) {
	scope := Logs
	if namespace == "" {
		scope = nodes
	}
	token, err := t.Token(ctx, scope, namespace)
	if err != nil {
		return "", err
	}
	// These calls don't report a refusal, so the token is tried first.
	if _, _, err := t.nomad.ACLTokens().Self(query(nomad.WithToken(ctx, token), "")); StatusOf(err)/100 == 4 {
		t.Refused(scope, namespace)
		return t.Token(ctx, scope, namespace)
	}
	return token, nil
}

func (t *Tenants) newToken(ctx context.Context, scope Scope, namespace string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r, err := t.ownRights(ctx)
	if err != nil {
		return "", err
	}
	if scope == AllOfNamespace {
		err = t.SetUp(ctx, namespace)
	} else if r != noACLs {
		err = t.writePolicy(ctx, scope, namespace)
	}
	if err != nil || r == noACLs {
		return "", err
	}
	policy := scope.policyName(namespace)
	token, _, err := t.nomad.ACLTokens().Create(&api.ACLToken{
		Name: "joule server " + t.server, Type: "client", Policies: []string{policy}, ExpirationTTL: tokenLifetime,
	}, write(ctx, ""))
	if err != nil {
		return "", fmt.Errorf("create a Nomad token with the policy %s: %w", policy, err)
	}
	t.awaitFollowers(ctx, scope, namespace, token)
	return token.SecretID, nil
}

// awaitFollowers lets Nomad's followers learn of a new token. They check some calls themselves, and
// apply a write only when the leader's next message says that it is committed. Errors are ignored, since
// the token works a moment later anyway.
func (t *Tenants) awaitFollowers(ctx context.Context, scope Scope, namespace string, token *api.ACLToken) {
	_ = t.writePolicy(ctx, scope, namespace) // causes that message
	applied := query(ctx, "")
	applied.AllowStale, applied.WaitIndex = true, token.CreateIndex-1
	_, _, _ = t.nomad.ACLTokens().Info(token.AccessorID, applied)
}

// Refused notes that Nomad has refused a token, as it does after a restore of its state. The next request
// gets a new one, but a customer can't have one made more often than every 10 s.
func (t *Tenants) Refused(scope Scope, namespace string) {
	entry, found := t.tokens.Load(tokenKey{scope, namespace})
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

// policyName returns the name in Nomad of a namespace's policy.
func (s Scope) policyName(namespace string) string {
	if name := "joule-" + s.name + "-" + namespace; nomadName.MatchString(name) {
		return name
	}
	return fmt.Sprintf("joule-hashed-%s-%x", s.name, sha256.Sum256([]byte(namespace)))
}

func (t *Tenants) writePolicy(ctx context.Context, scope Scope, namespace string) error {
	policy := &api.ACLPolicy{Name: scope.policyName(namespace), Description: "Written by joule server, which replaces it", Rules: fmt.Sprintf(scope.rules, namespace)}
	if scope == AllOfNamespace && t.Policy.AllowHostResources {
		policy.Rules += hostVolumeRules
	}
	if _, err := t.nomad.ACLPolicies().Upsert(policy, write(ctx, "")); err != nil {
		return fmt.Errorf("write Nomad's policy %s: %w", policy.Name, err)
	}
	return nil
}
