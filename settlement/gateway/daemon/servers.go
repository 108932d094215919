package daemon

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/gateway"
)

// redialEvery is how often a learned server is tried whose client can't be made, as with a
// ca_file that is half written.
const redialEvery = 5 * time.Second

// serverClients are the clients of the servers that a gateway follows, configured or learned.
type serverClients struct {
	mu   sync.Mutex
	apis []joulev1connect.GatewayServiceClient
}

func (s *serverClients) all() []joulev1connect.GatewayServiceClient {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.apis)
}

// follow runs a follower, and lists its client meanwhile.
func (s *serverClients) follow(ctx context.Context, f gateway.Follower) {
	s.mu.Lock()
	s.apis = append(s.apis, f.API)
	s.mu.Unlock()
	f.Run(ctx)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.apis = slices.DeleteFunc(s.apis, func(api joulev1connect.GatewayServiceClient) bool { return api == f.API })
}

// followServers runs a copy of like for each configured server and each that they name.
func followServers(ctx context.Context, cfg *Config, token func() string, clients *serverClients, like gateway.Follower) (stop func(), _ error) {
	like.Roster = client.NewRoster(cfg.Servers, cfg.rememberedServers(like.Log))
	follower := func(url string) (f gateway.Follower, err error) {
		f = like
		f.Server = url
		f.API, err = client.DialGateway(url, cfg.CAFile, client.WithTokenFrom(token))
		return f, err
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	stop = func() { cancel(); wg.Wait() }
	for _, url := range cfg.Servers {
		f, err := follower(url)
		if err != nil {
			stop()
			return nil, err
		}
		wg.Go(func() { clients.follow(ctx, f) })
	}
	followLearned := func(ctx context.Context, url string) {
		for ctx.Err() == nil {
			f, err := follower(url)
			if err == nil {
				clients.follow(ctx, f)
				return
			}
			like.Log.LogAttrs(ctx, slog.LevelError, "a settlement server can't be followed", slog.String("server", url), slog.Any("error", err))
			select {
			case <-time.After(redialEvery):
			case <-ctx.Done():
			}
		}
	}
	wg.Go(func() {
		like.Roster.Run(ctx, followLearned, func(s client.Servers) {
			like.Log.LogAttrs(ctx, slog.LevelInfo, "the cluster's servers have changed", slog.Any("beside_the_configured", slices.Sorted(maps.Values(s))))
			if err := cfg.rememberServers(s); err != nil {
				like.Log.WarnContext(ctx, "the servers can't be remembered for the next start", "error", err)
			}
		})
	})
	return stop, nil
}
