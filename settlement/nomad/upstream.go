package nomad

import (
	"context"
	"net/http"
	"strings"

	"github.com/hashicorp/nomad/api"
)

// API returns the client of Nomad's own library, which sends the server's token.
func (c *Client) API() *api.Client { return c.api }

// Transport reaches Nomad's HTTP API with the server's certificate, and adds no token.
func (c *Client) Transport() http.RoundTripper { return c.bare }

type tokenSources struct {
	own     func() string                                               // the server's; may be nil
	forHost func(ctx context.Context, namespace string) (string, error) // nil until UseHostTokens
}

// UseHostTokens says where the client gets a token for the calls that Nomad passes on to a host, token and all.
// That token may only read the logs in a namespace, or for "" only the nodes. Call it before any other method.
func (c *Client) UseHostTokens(get func(ctx context.Context, namespace string) (string, error)) {
	c.tokens.forHost = get
}

// tokenKey is the context's key of a token that replaces the server's own.
type tokenKey struct{}

// WithToken returns a context in which a client's calls carry this token instead of the server's own.
func WithToken(ctx context.Context, token string) context.Context {
	return context.WithValue(ctx, tokenKey{}, token)
}

// forHost returns the context for a call that reaches a host. It never carries a management token.
func (c *Client) forHost(ctx context.Context, namespace string) (context.Context, error) {
	if c.tokens.forHost == nil {
		return ctx, nil
	}
	// The token's file may change at any time, so the token that is examined is the one that is used.
	withOwn := WithToken(ctx, c.tokens.own())
	self, _, err := c.api.ACLTokens().Self((&api.QueryOptions{}).WithContext(withOwn))
	switch {
	case err == nil && self.Type != "management":
		return withOwn, nil
	case statusOf(err) == http.StatusForbidden, statusOf(err) == http.StatusNotFound: // Nomad doesn't know the token
		return withOwn, nil
	case err != nil && strings.Contains(err.Error(), "ACL support disabled"):
		return withOwn, nil
	case err != nil:
		return nil, callError(err, "read the token's rights")
	}
	token, err := c.tokens.forHost(ctx, namespace)
	if err != nil {
		return nil, callError(err, "create a token")
	}
	return WithToken(ctx, token), nil
}
