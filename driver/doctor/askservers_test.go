package doctor

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"

	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
)

// testedHost is a server by which the host takes work, and its test task has a state.
type testedHost struct {
	joulev1connect.UnimplementedJoinServiceHandler
	state string
}

func (testedHost) GetHostState(context.Context, *joulev1.HostRequest) (*joulev1.JoinedHost, error) {
	return &joulev1.JoinedHost{TakesWork: true}, nil
}

func (h testedHost) GetTestTask(context.Context, *joulev1.HostRequest) (*joulev1.TestTask, error) {
	return &joulev1.TestTask{State: h.state, Detail: "no bridge"}, nil
}

func TestAHostIsNotReadyUntilItsTestTaskPasses(t *testing.T) {
	for state, fails := range map[string]bool{"failed": true, "pending": true, "paid": false, "unavailable": false} {
		_, handler := joulev1connect.NewJoinServiceHandler(testedHost{state: state})
		server := httptest.NewUnstartedServer(handler)
		server.Config.Protocols = new(http.Protocols)
		server.Config.Protocols.SetHTTP1(true)
		server.Config.Protocols.SetUnencryptedHTTP2(true)
		server.Start()
		t.Cleanup(server.Close)
		for _, agent := range []string{"nomad 403", "nomad 1.6.2 client driver dir=/plugins"} {
			root := t.TempDir()
			e := &examination{cfg: hostd.Default(), have: true, report: &Report{}}
			e.cfg.DataDir, e.cfg.Servers = "/data", []string{server.URL}
			e.sys, e.opt = machine(t, root, agent)
			testkit.Must(hostd.PublicKey(root + "/data"))
			testkit.NoError(t, os.MkdirAll(root+joinedNomadDir, 0o755))
			checkNomad(t.Context(), e)
			if got := render(e.report, root); strings.Contains(got, "it hasn't passed: no bridge") != fails {
				t.Errorf("%s, with %s:\n%s", state, agent, got)
			}
		}
	}
}

func TestAJoinedHostNeedsEveryCNIPlugin(t *testing.T) {
	root := t.TempDir()
	testkit.NoError(t, os.MkdirAll(root+joinedNomadDir, 0o755), os.MkdirAll(root+"/usr/lib/cni", 0o755))
	examine := func() string {
		e := &examination{cfg: hostd.Default(), report: &Report{}}
		e.sys, e.opt = machine(t, root, "nomad 403")
		checkNomad(t.Context(), e)
		return render(e.report, root)
	}
	for _, name := range []string{"bridge", "firewall", "host-local", "loopback", "portmap"} {
		if got := examine(); !strings.Contains(got, "/usr/lib/cni lacks "+name) {
			t.Errorf("without %s:\n%s", name, got)
		}
		testkit.WriteFile(t, root+"/usr/lib/cni/"+name, "")
	}
	if got := examine(); strings.Contains(got, "CNI") {
		t.Errorf("with all:\n%s", got)
	}
}
