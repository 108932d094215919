package session

import (
	"crypto/ed25519"
	"os"
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestHostLearnsServers(t *testing.T) {
	first, later := newServer(t), newServer(t)
	cfg := config(t, first.URL())
	cfg.ServersFile = filepath.Join(t.TempDir(), "servers.json")
	members := func(servers ...*sessiontest.Server) {
		m := &joulev1.Membership{SenderId: first.URL()}
		for _, s := range servers {
			s.Enroll("h1", cfg.Key.Public().(ed25519.PublicKey))
			m.Servers = append(m.Servers, &joulev1.ServerAddress{Id: s.URL(), Url: s.URL()})
		}
		first.Set(func(h *sessiontest.Hooks) { h.Membership = m })
	}
	t.Run("one that joins", func(t *testing.T) {
		members(first, later)
		run(t, cfg, newHost())
		later.Await(t, "a session", func() bool { _, err := os.Stat(cfg.ServersFile); return err == nil && later.Sessions() == 1 })
	})
	first.Stop()
	other := &Sessions{cfg: Config{Servers: []string{"https://other.example"}, ServersFile: cfg.ServersFile}}
	if got := other.loadLearned(); got != nil {
		t.Errorf("with another cluster configured: got %v", got)
	}
	host := newHost()
	host.add(1, 2)
	s := run(t, cfg, host)
	later.Await(t, "records after a restart without any configured server", func() bool { return host.left() == 0 })
	members(first)
	first.Start(t)
	first.Await(t, "that a removed server is dropped", func() bool { return len(s.Status()) == 1 })
}
