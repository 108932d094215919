package nomadstate

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/nomad"
)

// Sync finds the index 5, and then a list arrives that had begun earlier. One of its tables has the index 9.
func TestSyncNoticesAListFromBeforeARestore(t *testing.T) {
	for ahead := range kinds {
		for laterIndex, want := range map[string]error{"5": errStartedAgain, "9": nil} {
			m := New(nil, slog.New(slog.DiscardHandler))
			m.listing = true
			var requests atomic.Int64
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				w.Header().Set("X-Nomad-LastContact", "0")
				w.Header().Set("X-Nomad-Index", "5")
				switch n := requests.Add(1); {
				case n == 1:
					m.mu.Lock()
					for k := range kinds {
						m.install(listing{kind: k, index: 5, replace: func(*store) {}})
					}
					m.install(listing{kind: ahead, index: 9, replace: func(*store) {}})
					m.mu.Unlock()
				case n > int64(kinds):
					w.Header().Set("X-Nomad-Index", laterIndex)
					m.mu.RLock()
					if !m.syncedAt.IsZero() {
						t.Error("SyncIfOlder would accept the view during the check")
					}
					m.mu.RUnlock()
				}
				_, _ = io.WriteString(w, "[]")
			}))
			t.Cleanup(server.Close)
			m.client = testkit.Must(nomad.NewClient(server.URL, ""))
			if err := m.syncOnce(t.Context()); !errors.Is(err, want) {
				t.Errorf("%s, and then the index %s: got %v, want %v", paths[ahead], laterIndex, err, want)
			}
		}
	}
}
