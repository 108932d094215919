package tenants

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/internal/testkit"
)

// A restore begins with an empty Nomad, and ends with one that has the server's token.
func TestARestoredTokenCountsAtOnce(t *testing.T) {
	var isRestored atomic.Bool
	nomad := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if !isRestored.Load() {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		w.Header().Set("X-Nomad-Index", "1")
		w.Header().Set("X-Nomad-LastContact", "0")
		_, _ = fmt.Fprint(w, `{"Type":"management"}`)
	}))
	defer nomad.Close()
	tenants := &Tenants{nomad: testkit.Must(api.NewClient(&api.Config{Address: nomad.URL}))}
	if err := tenants.Managed(t.Context()); !errors.Is(err, ErrNotManaged) {
		t.Errorf("before the restore: got %v", err)
	}
	isRestored.Store(true)
	testkit.NoError(t, tenants.Managed(t.Context()))
}
