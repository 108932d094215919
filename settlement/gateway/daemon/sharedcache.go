package daemon

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/acme/autocert"
	"golang.org/x/time/rate"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
)

const (
	// cacheWait bounds one call to a server. A user's handshake may be waiting.
	cacheWait = 2 * time.Second
	// challengeReads is how many challenges a gateway looks up in a second. Anybody can ask for one.
	challengeReads = 10
)

// sharedCache keeps ACME's entries with the settlement servers, so that all gateways have the same
// certificates and any of them can answer a challenge. Its directory has a copy for when no server answers.
type sharedCache struct {
	dir        autocert.DirCache
	servers    []joulev1connect.GatewayServiceClient
	next       atomic.Uint64 // the server to ask first
	challenges *rate.Limiter
	log        *slog.Logger
}

func newSharedCache(cfg *Config, token func() string, log *slog.Logger) (*sharedCache, error) {
	c := &sharedCache{dir: autocert.DirCache(cfg.ACME.Storage), challenges: rate.NewLimiter(challengeReads, challengeReads), log: log}
	for _, url := range cfg.Servers {
		api, err := client.DialGateway(url, cfg.CAFile, client.WithTokenFrom(token))
		if err != nil {
			return nil, err
		}
		c.servers = append(c.servers, api)
	}
	return c, nil
}

type acmeCall = func(joulev1connect.GatewayServiceClient, context.Context, *joulev1.AcmeEntry) (*joulev1.AcmeEntry, error)

// ask calls one server after the other until one answers, and stays with that one.
func (c *sharedCache) ask(ctx context.Context, call acmeCall, entry *joulev1.AcmeEntry) (answer *joulev1.AcmeEntry, err error) {
	first := c.next.Load()
	for i := range uint64(len(c.servers)) {
		at := (first + i) % uint64(len(c.servers))
		ctx, cancel := context.WithTimeout(ctx, cacheWait)
		answer, err = call(c.servers[at], ctx, entry)
		cancel()
		if err == nil {
			c.next.Store(at)
			break
		}
	}
	return answer, err
}

func isChallenge(name string) bool {
	return strings.HasSuffix(name, "+token") || strings.HasSuffix(name, "+http-01")
}

// Get implements autocert.Cache. It shares a certificate that only this gateway has.
func (c *sharedCache) Get(ctx context.Context, name string) ([]byte, error) {
	own, ownErr := c.dir.Get(ctx, name)
	if isChallenge(name) && !c.challenges.Allow() {
		return own, ownErr
	}
	shared, err := c.ask(ctx, joulev1connect.GatewayServiceClient.GetAcmeEntry, &joulev1.AcmeEntry{Name: name})
	switch {
	case err != nil:
		return own, ownErr
	case len(shared.Data) > 0 && isChallenge(name):
		return shared.Data, nil
	case len(shared.Data) > 0:
		return shared.Data, c.dir.Put(ctx, name, shared.Data)
	case ownErr == nil:
		c.share(ctx, name, own)
	}
	return own, ownErr
}

// Put implements autocert.Cache.
func (c *sharedCache) Put(ctx context.Context, name string, data []byte) error {
	c.share(ctx, name, data)
	return c.dir.Put(ctx, name, data)
}

// Delete implements autocert.Cache.
func (c *sharedCache) Delete(ctx context.Context, name string) error {
	c.share(ctx, name, nil)
	return c.dir.Delete(ctx, name)
}

func (c *sharedCache) share(ctx context.Context, name string, data []byte) {
	_, err := c.ask(ctx, joulev1connect.GatewayServiceClient.PutAcmeEntry, &joulev1.AcmeEntry{Name: name, Data: data})
	if err != nil && !errors.Is(err, context.Canceled) {
		c.log.WarnContext(ctx, "an ACME entry isn't shared with the other gateways", "name", name, "error", err)
	}
}
