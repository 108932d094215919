package command_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/command"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// logServer has an old line, then a new one, and then interrupts its reader.
type logServer struct {
	joulev1connect.UnimplementedSettlementServiceHandler
	interrupt func()
}

func (logServer) ListCustomers(context.Context, *joulev1.ListCustomersRequest) (*joulev1.ListCustomersResponse, error) {
	return &joulev1.ListCustomersResponse{Customers: []*joulev1.CustomerSummary{{Name: "acme"}}}, nil
}

func (s logServer) ReadLog(_ context.Context, r *joulev1.ReadLogRequest) (*joulev1.ReadLogResponse, error) {
	text := map[string]string{"": "old", "old": "new"}[r.Cursor]
	if text == "" {
		s.interrupt()
	}
	return &joulev1.ReadLogResponse{Cursor: text, More: true, Lines: []*joulev1.LogLine{{Stream: "stdout", Text: text}}}, nil
}

func TestFollowingWithoutATailPrintsOnlyNewLines(t *testing.T) {
	newScript(t) // for a clean environment
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	mux := http.NewServeMux()
	mux.Handle(joulev1connect.NewSettlementServiceHandler(logServer{interrupt: interrupt}))
	server := httptest.NewUnstartedServer(mux)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	defer server.Close()
	var out strings.Builder
	code := command.Main(ctx, command.Deps{Out: &out, Err: &out}, []string{"joule", "--addr", server.URL, "logs", "shop", "-f", "--tail", "0"})
	if got := out.String(); code != 0 || strings.Count(got, "\n") != 1 || !strings.HasSuffix(got, "| new\n") {
		t.Errorf("got exit code %d and %q", code, got)
	}
}
