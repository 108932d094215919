package daemon

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/acme/autocert"
	"golang.org/x/time/rate"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

const (
	// cacheWait bounds one call to a server. A user's handshake may be waiting.
	cacheWait = 2 * time.Second
	// cachePause is how long no entry is looked up after all servers have failed. autocert holds a
	// lock for all handshakes during a lookup.
	cachePause = 10 * time.Second
	// challengeReads is how many challenges a gateway looks up in a second. Anybody can ask for one.
	challengeReads = 10
)

// sharedCache keeps ACME's entries with the settlement servers, so that all gateways have the same
// certificates and any of them can answer a challenge. Its directory has a copy for when no server answers.
type sharedCache struct {
	dir        autocert.DirCache
	prefix     string // of the shared names, which keeps different CAs' entries apart
	servers    *serverClients
	next       atomic.Uint64             // the server to ask first
	failedAt   atomic.Pointer[time.Time] // of the last lookup that no server answered
	challenges *rate.Limiter
	log        *slog.Logger
}

func newSharedCache(cfg *ACMEConfig, servers *serverClients, log *slog.Logger) *sharedCache {
	return &sharedCache{dir: autocert.DirCache(cfg.Storage), prefix: cmp.Or(cfg.Directory, autocert.DefaultACMEDirectory) + " ",
		servers: servers, challenges: rate.NewLimiter(challengeReads, challengeReads), log: log}
}

type acmeCall = func(joulev1connect.GatewayServiceClient, context.Context, *joulev1.AcmeEntry) (*joulev1.AcmeEntry, error)

// ask calls one server after the other until one answers, and stays with that one.
func (c *sharedCache) ask(ctx context.Context, call acmeCall, name string, data []byte) (answer *joulev1.AcmeEntry, err error) {
	servers := c.servers.all()
	if len(servers) == 0 {
		return nil, errors.New("the gateway follows no server")
	}
	first := c.next.Load()
	for i := range uint64(len(servers)) {
		at := (first + i) % uint64(len(servers))
		ctx, cancel := context.WithTimeout(ctx, cacheWait)
		answer, err = call(servers[at], ctx, &joulev1.AcmeEntry{Name: c.prefix + name, Data: data})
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

// leafOf returns an entry's first certificate, or nil.
func leafOf(entry []byte) *x509.Certificate {
	for block, rest := pem.Decode(entry); block != nil; block, rest = pem.Decode(rest) {
		if block.Type == "CERTIFICATE" {
			leaf, _ := x509.ParseCertificate(block.Bytes)
			return leaf
		}
	}
	return nil
}

// isDue reports whether autocert may renew a certificate, which it does in the last third of its life.
func isDue(leaf *x509.Certificate) bool {
	return leaf != nil && time.Until(leaf.NotAfter) <= leaf.NotAfter.Sub(leaf.NotBefore)/3
}

// Get implements autocert.Cache. It asks the servers only for challenges, and for what is missing or due for renewal.
func (c *sharedCache) Get(ctx context.Context, name string) ([]byte, error) {
	own, ownErr := c.dir.Get(ctx, name)
	if isChallenge(name) {
		if !c.challenges.Allow() {
			return own, ownErr
		}
		if shared := c.lookUp(ctx, name); len(shared) > 0 {
			return shared, nil
		}
		return own, ownErr
	}
	ownLeaf := leafOf(own)
	if ownErr == nil && !isDue(ownLeaf) {
		return own, nil
	}
	shared := c.lookUp(ctx, name)
	sharedLeaf := leafOf(shared)
	isNewer := ownLeaf == nil || sharedLeaf != nil && sharedLeaf.NotAfter.After(ownLeaf.NotAfter)
	if len(shared) == 0 || !isNewer {
		return own, ownErr
	}
	return shared, c.dir.Put(ctx, name, shared)
}

// lookUp returns the servers' entry; nil if they have none or don't answer.
func (c *sharedCache) lookUp(ctx context.Context, name string) []byte {
	if at := c.failedAt.Load(); at != nil && time.Since(*at) < cachePause {
		return nil
	}
	shared, err := c.ask(ctx, joulev1connect.GatewayServiceClient.GetAcmeEntry, name, nil)
	if err != nil && ctx.Err() == nil {
		c.failedAt.Store(new(time.Now()))
	}
	return shared.GetData()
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
	_, err := c.ask(ctx, joulev1connect.GatewayServiceClient.PutAcmeEntry, name, data)
	if err != nil && !errors.Is(err, context.Canceled) {
		c.log.WarnContext(ctx, "an ACME entry isn't shared with the other gateways", "name", name, "error", err)
	}
}
