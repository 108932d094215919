package server_test

import (
	"context"
	"fmt"
	"net"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/server"
)

func startTight(t *testing.T) *fixture {
	f := &fixture{t: t, dir: t.TempDir(), allocs: &allocations{tasks: map[string]*nomad.Task{}}}
	f.configure = func(c *server.Config) { c.Limits.Requests, c.Limits.Reads, c.Limits.Sessions = 2, 1, 2 }
	f.open()
	t.Cleanup(f.close)
	return f
}

// stall begins a call, and returns once the server wants its body or has answered.
func (f *fixture) stall(procedure, token string) {
	conn, err := net.Dial("tcp", strings.TrimPrefix(f.url, "http://"))
	f.ok(err)
	f.t.Cleanup(func() { _ = conn.Close() })
	_, err = fmt.Fprintf(conn, "POST %s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\nExpect: 100-continue\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n", procedure, token)
	f.ok(err)
	_, err = conn.Read(make([]byte, 1))
	f.ok(err)
}

func TestStalledCallsTakeNoShare(t *testing.T) {
	f := startTight(t)
	tokens := f.withTokens()
	api, err := client.Dial(f.url, "", client.WithToken(tokens["alice"]))
	f.ok(err)
	for range 5 {
		f.stall(joulev1connect.SettlementServiceGetBillProcedure, "unknown")
		f.stall(joulev1connect.SettlementServiceGetBillProcedure, tokens["bob"])
		f.stall(joulev1connect.HostServiceOpenLeaseProcedure, "")
	}
	if most := f.srv.MostRequests(); most > 1 {
		t.Errorf("%d calls had a share at once", most)
	}
	_, err = api.ListAccounts(t.Context(), &joulev1.ListAccountsRequest{})
	f.ok(err)
}

func TestSessionsWithoutAProofTakeNoShare(t *testing.T) {
	f := startTight(t)
	f.world()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	web, err := client.HTTPClient(f.url, "")
	f.ok(err)
	for range 5 {
		st, err := joulev1connect.NewHostServiceClient(web, f.url).Session(ctx)
		f.ok(err)
		hello := &joulev1.Hello{Host: "h1", Class: "crowd", Incarnation: make([]byte, 16), BootId: make([]byte, 16)}
		f.ok(st.Send(&joulev1.SessionUp{Message: &joulev1.SessionUp_Hello{Hello: hello}}))
		answer, err := st.Receive()
		if answer.GetChallenge() == nil {
			t.Fatalf("got %v, %v, want a challenge", answer, err)
		}
	}
}
