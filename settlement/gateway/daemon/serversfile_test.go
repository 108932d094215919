package daemon

import (
	"log/slog"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/client"
)

func TestRememberedServers(t *testing.T) {
	learned := client.Servers{"id2": "https://s2:7433"}
	for _, stateDir := range []string{"", t.TempDir()} {
		t.Setenv("STATE_DIRECTORY", stateDir)
		cfg := Config{Servers: []string{"https://s1:7433"}, path: filepath.Join(t.TempDir(), "gateway.hcl")}
		want := func(when string, servers client.Servers) {
			t.Helper()
			if got := cfg.rememberedServers(slog.New(slog.DiscardHandler)); !maps.Equal(got, servers) {
				t.Errorf("%s: got %v, want %v", when, got, servers)
			}
		}
		want("at the first start", nil)
		testkit.NoError(t, cfg.rememberServers(learned))
		want("at the next", learned)
		if beside := testkit.Must(os.ReadDir(filepath.Dir(cfg.path))); stateDir != "" && len(beside) > 0 {
			t.Errorf("the unit can't write beside its configuration, but got %v", beside)
		}
		cfg.Servers = []string{"https://other:7433"}
		want("in another cluster", nil)
		testkit.NoError(t, os.WriteFile(cfg.serversPath(), []byte(`{"configured": ["ht`), 0o600))
		want("with a damaged file", nil)
	}
}
