package nomad

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

// Nomad passes the token of a call for logs or statistics on to the supplier's host.
func TestHostsNeverGetAManagementToken(t *testing.T) {
	seenByHost := make(chan string, 2)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		token := r.Header.Get("X-Nomad-Token")
		switch {
		case r.URL.Path == "/v1/acl/token/self":
			_, _ = fmt.Fprintf(w, `{"Type": %q}`, token)
		case r.URL.Path == "/v1/nodes":
			_, _ = fmt.Fprint(w, `[{"ID": "n1"}]`)
		case strings.HasPrefix(r.URL.Path, "/v1/client/"):
			seenByHost <- token
			_, _ = fmt.Fprint(w, "{}")
		}
	}))
	defer server.Close()
	for own, want := range map[string]string{"management": "only acme, only", "client": "client, client"} {
		c, err := NewClient(server.URL, own)
		if err != nil {
			t.Fatal(err)
		}
		c.UseHostTokens(func(_ context.Context, namespace string) (string, error) { return "only " + namespace, nil })
		if _, err := c.LogTail(t.Context(), "acme", "alloc", "task", "stdout", 10); err != nil {
			t.Fatal(err)
		}
		if reached, err := c.Reaches(t.Context(), "host"); !reached {
			t.Fatalf("not reached: %v", err)
		}
		if got := <-seenByHost + ", " + <-seenByHost; got != want {
			t.Errorf("with a %s token, the host got %q, want %q", own, got, want)
		}
	}
}
