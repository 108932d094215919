package gateway

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"
)

func TestStartingGatewayNeverSaysUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := NewTable("run.example", DefaultLimits(), nowhere{})
		handler := NewHandler(DefaultLimits(), table, slog.New(slog.DiscardHandler))
		streams := &Streams{ctx: t.Context(), h: handler}
		ask := func(contentType string) *httptest.ResponseRecorder {
			r := httptest.NewRequest(http.MethodPost, "http://g.j2.acme.run.example/", nil)
			r.Header.Set("Content-Type", contentType)
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, r)
			return w
		}
		server := table.addView()
		for _, stage := range []string{"no server is heard", "a part of the list has come"} {
			if w := ask("text/plain"); w.Code != http.StatusServiceUnavailable || w.Header().Get("Joule-Error") != "starting" || w.Header().Get("Retry-After") == "" {
				t.Errorf("%s: got %d %v, want 503", stage, w.Code, w.Header())
			}
			if got := ask(mediaGRPC).Header().Get("Grpc-Status"); got != "14" {
				t.Errorf("%s: got gRPC status %s, want 14, UNAVAILABLE", stage, got)
			}
			if _, err := streams.tcpService("g.j2.acme.run.example"); !errors.Is(err, errStarting) {
				t.Errorf("%s: a TCP client gets %v", stage, err)
			}
			server.connected()
			part := whole(said(1, 7, 1, running))
			part.Whole = false
			server.apply(part)
		}

		time.AfterFunc(time.Second, func() { server.apply(whole(said(3, 8, 1, running))) })
		if svc, err := table.find(context.Background(), "g.j3.acme.run.example"); svc == nil || err != nil {
			t.Errorf("a request that came a second before the list: got %v, %v", svc, err)
		}
		server.lost()
		if w := ask("text/plain"); w.Code != http.StatusNotFound {
			t.Errorf("a name that the list lacks: got %d, want 404", w.Code)
		}
	})
}

// After a restore, a pool's number may be that of another customer's pool.
func TestPoolNumberOfAnotherService(t *testing.T) {
	table := NewTable("run.example", DefaultLimits(), nowhere{})
	server := table.addView()
	server.connected()
	before, after := said(1, 7, 1, running), said(1, 7, 1, running)
	before.Namespace, after.Namespace, after.Customer = "acme", "other", "other"
	server.apply(whole(before))
	server.apply(whole(after))
	if svc := table.private[privateNameOf(before)]; svc != nil {
		t.Errorf("acme's private name leads to a service of %s", svc.current().Customer)
	}
	if svc := table.private[privateNameOf(after)]; svc == nil || svc.customer != table.customers["other"] {
		t.Errorf("the new service is %+v, want it under its own name and customer", svc)
	}
}
