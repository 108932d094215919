// Package tenants keeps Nomad in step with the ledger's customers. Each customer has a namespace, a
// policy and a token that reaches only that namespace. Jobs that hold room without paying are stopped.
package tenants

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/settlement/internal/admission"
	"github.com/joulecloud/joule/settlement/internal/nomadstate"
	"github.com/joulecloud/joule/settlement/ledger"
)

// Config is the tenants block of server.hcl.
type Config struct {
	Policy admission.Policy
	Quota  admission.Quota
	Quotas map[string]admission.Quota // by customer, in place of Quota

	UnpaidLimit time.Duration // how long an allocation may hold room that no lease pays for
}

// Default suits a market of strangers.
func Default() Config {
	return Config{Policy: admission.DefaultPolicy(), Quota: admission.DefaultQuota(), UnpaidLimit: 10 * time.Minute}
}

// Ledger is this server's copy of the ledger.
type Ledger interface {
	Read(ctx context.Context, fn func(*ledger.Ledger) error) error
	ReadHere(fn func(*ledger.Ledger)) error
}

// Tenants is safe for concurrent use.
type Tenants struct {
	Config
	State *nomadstate.Mirror // must be set before any call

	server string // this server's name
	nomad  *api.Client
	ledger Ledger
	log    *slog.Logger

	rights cached[rights]
	prices cached[admission.Prices]
	tokens sync.Map // tokenKey → *cached[string]
	watch  watch
}

// New returns the tenants of a Nomad cluster. nomad sends the server's own token.
func New(cfg Config, server string, nomad *api.Client, l Ledger, log *slog.Logger) *Tenants {
	return &Tenants{Config: cfg, server: server, nomad: nomad, ledger: l, log: log}
}

// callTimeout bounds one call to Nomad.
const callTimeout = 10 * time.Second

// ErrNotManaged means that the server may not create Nomad's namespaces and tokens.
var ErrNotManaged = errors.New("this server's nomad_token_file has no management token")

// rights says what the server's token may do in Nomad.
type rights int

const (
	limited    rights = iota // a policy of the operator's choice
	management               // everything
	noACLs                   // Nomad asks nobody for a token
)

// errUnknownToken keeps that answer out of the cache: a restore of Nomad's state brings the token back at once.
var errUnknownToken = errors.New("this server's token is unknown to Nomad")

func (t *Tenants) ownRights(ctx context.Context) (rights, error) {
	r, err := t.rights.get(5*time.Second, func() (rights, error) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		self, _, err := t.nomad.ACLTokens().Self(query(ctx, ""))
		switch {
		case err == nil && self.AccessorID == "acls-disabled", err != nil && strings.Contains(err.Error(), "ACL support disabled"):
			return noACLs, nil
		case err == nil && self.Type == "management":
			return management, nil
		case err == nil:
			return limited, nil
		case StatusOf(err) == http.StatusForbidden, StatusOf(err) == http.StatusNotFound:
			return limited, errUnknownToken
		}
		return limited, fmt.Errorf("ask Nomad for this server's rights: %w", err)
	})
	if errors.Is(err, errUnknownToken) {
		return limited, nil
	}
	return r, err
}

// Managed returns nil if the server may set customers up in Nomad.
func (t *Tenants) Managed(ctx context.Context) error {
	r, err := t.ownRights(ctx)
	if err == nil && r == limited {
		return ErrNotManaged
	}
	return err
}

// StatusOf returns the HTTP status of an error from Nomad, or 0.
func StatusOf(err error) int {
	if answer, ok := errors.AsType[api.UnexpectedResponseError](err); ok {
		return answer.StatusCode()
	}
	return 0
}

func query(ctx context.Context, namespace string) *api.QueryOptions {
	return (&api.QueryOptions{Namespace: namespace}).WithContext(ctx)
}

func write(ctx context.Context, namespace string) *api.WriteOptions {
	return (&api.WriteOptions{Namespace: namespace}).WithContext(ctx)
}

// cached is a value that is fetched again when it is too old. Errors aren't kept.
type cached[T any] struct {
	mu      sync.Mutex
	value   T
	fetched time.Time
}

func (c *cached[T]) get(maxAge time.Duration, fetch func() (T, error)) (T, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Since(c.fetched) < maxAge {
		return c.value, nil
	}
	value, err := fetch()
	if err == nil {
		c.value, c.fetched = value, time.Now()
	}
	return value, err
}

// rowsPerRead bounds the work under one hold of the ledger's lock.
const rowsPerRead = 512

// scan calls step until it returns false.
func (t *Tenants) scan(step func(*ledger.Ledger) bool) error {
	for more := true; more; {
		err := t.ledger.ReadHere(func(l *ledger.Ledger) {
			for n := 0; n < rowsPerRead && more; n++ {
				more = step(l)
			}
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// customers returns all customers by their namespaces.
func (t *Tenants) customers() (map[string]ledger.Customer, error) {
	all := map[string]ledger.Customer{}
	var id ledger.CustomerID
	err := t.scan(func(l *ledger.Ledger) bool {
		id++
		c, ok := l.CustomerByID(id)
		if ok {
			all[c.Namespace] = c
		}
		return ok
	})
	return all, err
}
