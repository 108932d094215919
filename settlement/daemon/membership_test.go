package daemon

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	gateway "github.com/joulecloud/joule/settlement/gateway/daemon"
	"github.com/joulecloud/joule/settlement/loopback"
)

// A gateway and the CLI are given one server of three, and find the others.
func TestClientsLearnTheServers(t *testing.T) {
	t.Parallel()
	s := newServers(t, 3, 3)
	s.start(0, 1, 2)
	s.wait(0, 1, 2)
	leader := s.leader()
	given := (leader + 1) % 3
	url := s.cfgs[given].apiURL()

	runGateway(t, url)
	for i := range s.cfgs {
		api := s.api(i)
		s.eventually("the gateway follows "+s.cfgs[i].Name, func() error {
			r, err := api.ListServices(t.Context(), &joulev1.ListServicesRequest{})
			if len(r.GetDomains()) == 0 {
				return errors.Join(err, errors.New("it knows no gateway"))
			}
			return nil
		})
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

	api, err := client.Dial(url, "", client.WithFallback(client.Fallback{Known: client.Servers{"of another cluster": s.cfgs[leader].apiURL()}}))
	if err != nil {
		t.Fatal(err)
	}
	if _, err := api.ListServices(t.Context(), &joulev1.ListServicesRequest{}); !errors.As(err, new(*client.UnreachableError)) {
		t.Errorf("a stranger at a remembered address: got %v, want no answer", err)
	}
}

func runGateway(t *testing.T, server string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "gateway.hcl")
	text := fmt.Sprintf("domain = \"run.example\"\nhttp = %q\nhosts = %q\nadvertise = %[2]q\nservers = [%[3]q]\n", testkit.Must(loopback.Reserve()), testkit.Must(loopback.Reserve()), server)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	cfg, err := gateway.Load(path)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan error)
	go func() { done <- gateway.Run(t.Context(), cfg, "test", testLogger(t, "gateway"), nil) }()
	t.Cleanup(func() {
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}
