package doctor

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/driver/internal/nomadclient"
	"github.com/joulecloud/joule/internal/hostneeds"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// hungAgent accepts requests and answers none, like a Nomad client that can't register.
func hungAgent(t *testing.T) string {
	agent := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }))
	t.Cleanup(agent.Close)
	return agent.URL
}

func TestAnAgentThatDoesNotAnswerIsNotCalledMissing(t *testing.T) {
	t.Setenv("PATH", "/usr/local/bin")
	withTLS := httptest.NewTLSServer(http.NotFoundHandler())
	defer withTLS.Close()
	const refuses = "http://127.0.0.1:1"
	for _, tt := range []struct{ addr, program, want string }{
		{refuses, "", "no nomad on PATH"},
		{refuses, "/usr/local/bin/nomad", "answers, though /usr/local/bin/nomad is installed"},
		{refuses, "/usr/lib/joule/nomad", "answers, though /usr/lib/joule/nomad is installed"},
		{hungAgent(t), "", "doesn't answer"},
		{strings.Replace(withTLS.URL, "https", "http", 1), "", "HTTPS server"},
	} {
		root := t.TempDir()
		if tt.program != "" {
			testkit.WriteFile(t, root+tt.program, "")
		}
		e := &examination{report: &Report{}}
		e.sys, e.opt = machine(t, root, "")
		e.opt.NomadAddr, e.opt.Timeout = tt.addr, time.Second
		checkNomad(t.Context(), e)
		got := render(e.report, root)
		if !strings.Contains(got, tt.want) || strings.Contains(got, "install Nomad") != (tt.want == "no nomad on PATH") {
			t.Errorf("%+v: got\n%s", tt, got)
		}
	}
}

type judgedHost struct {
	joulev1connect.UnimplementedJoinServiceHandler
	summary string
}

func (h judgedHost) GetHostState(context.Context, *joulev1.HostRequest) (*joulev1.JoinedHost, error) {
	return &joulev1.JoinedHost{Host: &joulev1.HostSummary{Condition: &joulev1.Condition{Summary: h.summary, Detail: "client_introduction is strict", Advice: "ask"}}}, nil
}

func TestAStrictClientIntroductionIsNamed(t *testing.T) {
	for summary, isNamed := range map[string]bool{hostneeds.RefusedByNomad: true, "not connected": false} {
		_, handler := joulev1connect.NewJoinServiceHandler(judgedHost{summary: summary})
		server := httptest.NewUnstartedServer(handler)
		server.Config.Protocols = new(http.Protocols)
		server.Config.Protocols.SetHTTP1(true)
		server.Config.Protocols.SetUnencryptedHTTP2(true)
		server.Start()
		t.Cleanup(server.Close)
		withoutNode := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/v1/agent/self" {
				w.WriteHeader(http.StatusNotFound)
			}
			_, _ = w.Write([]byte(`{"config":{"PluginDir":"/p","Client":{"Enabled":true}}}`))
		}))
		t.Cleanup(withoutNode.Close)
		for _, agent := range []string{hungAgent(t), withoutNode.URL} {
			root := t.TempDir()
			e := &examination{cfg: hostd.Default(), have: true, report: &Report{}}
			e.cfg.DataDir, e.cfg.Servers = "/data", []string{server.URL}
			e.sys, e.opt = machine(t, root, "")
			e.opt.NomadAddr, e.opt.Timeout = agent, time.Second
			testkit.Must(hostd.PublicKey(root + "/data"))
			checkNomad(t.Context(), e)
			if got := render(e.report, root); strings.Contains(got, "client_introduction") != isNamed {
				t.Errorf("%s: got\n%s", summary, got)
			}
		}
	}
}

func TestTheOwnersNomadIsNotTakenForTheSecondClient(t *testing.T) {
	root := t.TempDir()
	testkit.WriteFile(t, root+nomadclient.Second.DropIn(), "")
	got := Options{NomadAddr: "http://127.0.0.1:4646", NomadToken: "the owner's"}.forClient(nomadclient.Find(root))
	if got.NomadAddr != "http://127.0.0.1:4649" || got.NomadToken != "" {
		t.Errorf("got %+v", got)
	}
}
