// Package nomadadmin administers the Nomad servers that run beside the settlement servers: it bootstraps
// their ACLs, and saves and restores their state. It also finds out whether strangers can reach a Nomad.
package nomadadmin

import (
	"context"
	"crypto/tls"
	"log/slog"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
)

// Servers are the cluster's own Nomad servers. The functions are called for each use, so files can change.
type Servers struct {
	API        *api.Client // sends the token that Token returns
	Token      func() (string, error)
	SetToken   func(string) error
	SecretsKey func() (string, error)      // encrypts saved state
	TLS        func() (*tls.Config, error) // with the certificate of a Nomad server
	Log        *slog.Logger
}

// callTimeout bounds one call to Nomad, other than the transfer of a snapshot.
const callTimeout = 10 * time.Second

// Bootstrap makes the server's token the first management token of a new Nomad cluster. It returns once
// the cluster has such a token, or when ctx ends.
func (s *Servers) Bootstrap(ctx context.Context) {
	logged := ""
	for began := time.Now(); ; {
		err := s.bootstrap(ctx)
		if err == nil {
			return
		}
		// Nomad starts at the same time, and needs some seconds to elect a leader.
		if time.Since(began) > time.Minute && err.Error() != logged {
			logged = err.Error()
			s.Log.WarnContext(ctx, "can't bootstrap Nomad's ACLs", "error", err)
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(500 * time.Millisecond):
		}
	}
}

func (s *Servers) bootstrap(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	token, err := s.Token()
	if err != nil {
		return err
	}
	_, _, err = s.API.ACLTokens().BootstrapOpts(token, write(ctx))
	if err != nil && strings.Contains(err.Error(), "ACL bootstrap already done") {
		return nil
	}
	return err
}

func query(ctx context.Context) *api.QueryOptions { return (&api.QueryOptions{}).WithContext(ctx) }

func write(ctx context.Context) *api.WriteOptions { return (&api.WriteOptions{}).WithContext(ctx) }
