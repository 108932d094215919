package gateway

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// keyHeader tells a task the name of the API key that a request came with. Only the gateway sets it.
const keyHeader = "Joule-Key"

type keyHash = [sha256.Size]byte

// apiKey is a key as one service accepts it.
type apiKey struct {
	*joulev1.ServiceKey
	requests, limited atomic.Uint64
}

var (
	errNoKey       = errors.New("this service needs an API key: send it as Authorization: Bearer KEY")
	errWrongKey    = errors.New("the API key is wrong, revoked, or for another app")
	errKeysUnknown = errors.New("no settlement server has sent this gateway the service's API keys yet")
)

// updateKeys applies the servers' list of keys. While no server knows the list, the last one stays. mu is held.
func (s *service) updateKeys(spec *joulev1.Service) {
	if !spec.RequireKey {
		s.keys = nil
		return
	}
	if spec.KeysVersion == 0 {
		return
	}
	next := make(map[keyHash]*apiKey, len(spec.Keys))
	for _, k := range spec.Keys {
		if len(k.Sha256) != sha256.Size {
			continue
		}
		hash := keyHash(k.Sha256)
		next[hash] = s.keys[hash]
		if next[hash] == nil {
			next[hash] = &apiKey{ServiceKey: k}
		}
	}
	s.keys = next
}

// authorize checks a request's API key and rate limit, before the request counts as demand. It returns the
// key's name, or "" if the service needs no key. It sets the headers that explain a refusal.
func (s *service) authorize(r *http.Request, response http.Header) (name string, _ *failure) {
	s.mu.Lock()
	required, keys := s.spec.RequireKey, s.keys // the map is replaced, never changed
	s.mu.Unlock()
	if !required {
		return "", nil
	}
	scheme, secret, _ := strings.Cut(r.Header.Get("Authorization"), " ")
	if !strings.EqualFold(scheme, "Bearer") {
		response.Set("WWW-Authenticate", "Bearer")
		return "", &failure{http.StatusUnauthorized, "invalid-key", errNoKey}
	}
	if keys == nil {
		response.Set("Retry-After", "1")
		return "", &failure{http.StatusServiceUnavailable, "starting", errKeysUnknown}
	}
	hash := sha256.Sum256([]byte(strings.TrimSpace(secret)))
	key := keys[hash]
	if key == nil {
		response.Set("WWW-Authenticate", `Bearer error="invalid_token"`)
		return "", &failure{http.StatusUnauthorized, "invalid-key", errWrongKey}
	}
	if wait := s.customer.takeRequest(hash, key.RequestsPerMinute, time.Now()); wait > 0 {
		key.limited.Add(1)
		response.Set("Retry-After", strconv.Itoa(int(math.Ceil(wait.Seconds()))))
		return "", &failure{http.StatusTooManyRequests, "rate-limited", fmt.Errorf("this API key allows %d requests a minute", key.RequestsPerMinute)}
	}
	key.requests.Add(1)
	return key.Name, nil
}

// takeRequest counts a request against a key's rate limit, which all of the customer's services share. Above
// the limit, it returns how long the caller must wait.
func (c *customer) takeRequest(key keyHash, perMinute uint32, now time.Time) time.Duration {
	if perMinute == 0 {
		return 0
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	limiter := c.rates[key]
	if limiter == nil {
		c.dropIdleRates(now)
		limiter = rate.NewLimiter(rate.Limit(perMinute)/60, int(perMinute))
		c.rates[key] = limiter
	}
	if limiter.AllowN(now, 1) {
		return 0
	}
	missing := 1 - limiter.TokensAt(now)
	return max(time.Duration(missing/float64(limiter.Limit())*float64(time.Second)), time.Millisecond)
}

// dropIdleRates forgets the limiters that are full, since a new one is the same; mu is held.
func (c *customer) dropIdleRates(now time.Time) {
	kept := map[keyHash]*rate.Limiter{}
	for key, limiter := range c.rates {
		if limiter.TokensAt(now) < float64(limiter.Burst()) {
			kept[key] = limiter
		}
	}
	c.rates = kept
}

// keyLoads returns the counts of the keys that were used; mu is held.
func (s *service) keyLoads() (loads []*joulev1.KeyLoad) {
	for _, k := range s.keys {
		l := &joulev1.KeyLoad{Name: k.Name, CreatedUnixMs: k.CreatedUnixMs, Requests: k.requests.Load(), Limited: k.limited.Load()}
		if l.Requests+l.Limited > 0 {
			loads = append(loads, l)
		}
	}
	slices.SortFunc(loads, func(a, b *joulev1.KeyLoad) int { return strings.Compare(a.Name, b.Name) })
	return loads
}

func limitedRequests(l *joulev1.ServiceLoad) (n uint64) {
	for _, k := range l.Keys {
		n += k.Limited
	}
	return n
}

// mergeKeys takes the newest list of keys among the servers' reports. One server that requires a key is
// enough, since older servers don't know of keys.
func mergeKeys(out *joulev1.Service, reports []*joulev1.Service) {
	for _, s := range reports {
		out.RequireKey = out.RequireKey || s.RequireKey
		if s.KeysVersion > out.KeysVersion {
			out.Keys, out.KeysVersion = s.Keys, s.KeysVersion
		}
	}
}

// replaceKey gives a task the name of a request's key instead of the key, which the host's owner could read.
func replaceKey(h http.Header, name string) {
	for header := range h {
		if strings.EqualFold(strings.ReplaceAll(header, "_", "-"), keyHeader) { // CGI treats _ as -
			delete(h, header)
		}
	}
	if name != "" {
		h.Del("Authorization")
		h.Set(keyHeader, name)
	}
}
