package daemon

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	gateway "github.com/joulecloud/joule/settlement/gateway/daemon"
	"github.com/joulecloud/joule/settlement/loopback"
)

// A gateway and the CLI are given one server of three, and find the others. The gateway remembers them.
func TestClientsLearnTheServers(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s := newServers(t, 3, 3)
	s.start(0, 1, 2)
	s.wait(0, 1, 2)
	leader := s.leader()
	given := (leader + 1) % 3
	url := s.cfgs[given].apiURL()

	awaitGateway := func(server int, follows bool) {
		api := s.api(server)
		s.eventually("the gateway's stream to "+s.cfgs[server].Name, func() error {
			r, err := api.ListServices(t.Context(), &joulev1.ListServicesRequest{})
			if err == nil && (len(r.GetDomains()) > 0) != follows {
				return fmt.Errorf("it knows the domains %q", r.GetDomains())
			}
			return err
		})
	}
	gatewayFile := writeGatewayConfig(t, url)
	stopGateway := runGateway(t, gatewayFile)
	for i := range s.cfgs {
		awaitGateway(i, true)
	}

	var hints strings.Builder
	deps := command.Deps{Out: io.Discard, Err: &hints, CacheDir: t.TempDir()}
	joule := func(args string) error {
		return command.Run(t.Context(), deps, strings.Fields("joule --addr "+url+" "+args))
	}
	if err := joule("host list"); err != nil {
		t.Fatal(err)
	}
	s.mustStop(given)
	if err := joule("supplier create north"); err != nil || !strings.Contains(hints.String(), "of the same cluster") {
		t.Errorf("without its server: got %v, %q", err, &hints)
	}
	for _, args := range []string{"status", "--consistency stale host list"} {
		if err := joule(args); !errors.As(err, new(*client.UnreachableError)) {
			t.Errorf("%s: got %v, want no other server's answer", args, err)
		}
	}

	stopGateway()
	awaitGateway(leader, false)
	runGateway(t, gatewayFile)
	awaitGateway(leader, true)

	api, err := client.Dial(url, "", client.WithFallback(client.Fallback{Known: client.Servers{"of another cluster": s.cfgs[leader].apiURL()}}))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := api.ListServices(t.Context(), &joulev1.ListServicesRequest{}); !errors.As(err, new(*client.UnreachableError)) {
		t.Errorf("a stranger at a remembered address: got %v, want no answer", err)
	}
}

func writeGatewayConfig(t *testing.T, server string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "gateway.hcl")
	text := fmt.Sprintf("domain = \"run.example\"\nhttp = %q\nhosts = %q\nadvertise = %[2]q\nservers = [%[3]q]\n", testkit.Must(loopback.Reserve()), testkit.Must(loopback.Reserve()), server)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func runGateway(t *testing.T, path string) (stop func()) {
	t.Helper()
	cfg, err := gateway.Load(path)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	ctx, cancel := context.WithCancel(t.Context())
	go func() { done <- gateway.Run(ctx, cfg, "test", testLogger(t, "gateway"), nil) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return stop
}
