package image

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"

	"github.com/google/go-containerregistry/pkg/authn"

	"github.com/joulecloud/joule/internal/taskconfig"
)

// Login is a job's own name and password for a registry, in place of the supplier's.
type Login struct {
	Username, Password string
	// Optional makes a pull retry without this login if the registry refuses it.
	Optional bool
}

// loginKey is a random HMAC key for logins, so that cache keys on disk don't help to guess
// a password. It differs in each process, so the next one asks the registry again for
// images that were pulled with a login.
var loginKey = func() []byte {
	b := make([]byte, 32)
	_, _ = rand.Read(b) // it never fails
	return b
}()

// With returns the reference with a login. The cache shares its entry only among users of
// the same login.
func (r Ref) With(l Login) Ref {
	r.login = &l
	return r
}

// cacheKey returns the login's part of a reference's cache key; "" for the supplier's
// login.
func (l *Login) cacheKey() string {
	if l == nil {
		return ""
	}
	h := hmac.New(sha256.New, loginKey)
	h.Write(fmt.Appendf(nil, "%q %q", l.Username, l.Password))
	return "\x00login:" + hex.EncodeToString(h.Sum(nil)[:16])
}

func (l *Login) authenticator() authn.Authenticator {
	return authn.FromConfig(authn.AuthConfig{Username: l.Username, Password: l.Password})
}

// pullWithOptionalLogin pulls with the job's login, and again without it if the registry
// denies access.
func (s *Store) pullWithOptionalLogin(ctx context.Context, req Request) (*Image, error) {
	must := *req.Ref.login
	must.Optional = false
	req.Ref.login = &must
	im, err := s.Pull(ctx, req)
	var denied *deniedError
	if errors.As(err, &denied) {
		req.Ref.login = nil
		return s.Pull(ctx, req)
	}
	return im, err
}

// MatchesServer reports whether the reference's registry is server, which may have a scheme
// and a path. "" matches any registry.
func (r Ref) MatchesServer(server string) bool {
	return taskconfig.Image{Registry: r.registry}.MatchesServer(server)
}
