package client

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// A server that dies during a call is unreachable, so that the caller knows that it may retry.
func TestServerDiesDuringACall(t *testing.T) {
	for name, tc := range map[string]struct{ reset, answerBegan bool }{
		"closed":                  {},
		"reset":                   {reset: true},
		"closed within an answer": {answerBegan: true},
		"reset within an answer":  {reset: true, answerBegan: true},
	} {
		t.Run(name, func(t *testing.T) {
			type connKey struct{}
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if tc.answerBegan {
					w.Header().Set("Content-Type", "application/proto")
					_ = http.NewResponseController(w).Flush()
				}
				conn := r.Context().Value(connKey{}).(*net.TCPConn)
				if tc.reset {
					_ = conn.SetLinger(0)
				}
				_ = conn.Close()
			}))
			server.Config.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return context.WithValue(ctx, connKey{}, c) }
			server.Config.Protocols = new(http.Protocols)
			server.Config.Protocols.SetUnencryptedHTTP2(true)
			server.Start()
			defer server.Close()

			api, err := Dial(server.URL, "")
			if err != nil {
				t.Fatal(err)
			}
			_, err = api.ReadLog(t.Context(), &joulev1.ReadLogRequest{Job: "shop"})
			if _, ok := errors.AsType[*UnreachableError](err); !ok {
				t.Errorf("got %T: %v", err, err)
			}
		})
	}
}
