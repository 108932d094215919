package container

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/internal/testkit"
)

func TestRealFenceFollowsDNS(t *testing.T) {
	n := nettest.New(t, "web")
	n.Run(n.Host, "ip addr add 10.78.0.1/32 dev bridge")
	n.Serve(n.Host, "dns", 53)
	defer func(confs []string) { machine.ResolvConfs = confs }(machine.ResolvConfs)
	machine.ResolvConfs = []string{filepath.Join(t.TempDir(), "resolv.conf")}
	testkit.NoError(t, os.WriteFile(machine.ResolvConfs[0], []byte("nameserver 10.77.0.1\n"), 0o600))
	r, req := New(Config{}), &hostapi.StartRequest{NetworkPath: n.Path["web"], Image: "x"}
	testkit.NoError(t, r.fenceGroup(t.Context(), "web", req, &oci.Task{NetworkPath: req.NetworkPath}, oci.Found{UserNamespace: true}))
	testkit.NoError(t, r.watchNetwork(t.TempDir(), req, false))
	n.ExpectServer("web", "10.78.0.1:53", "")

	testkit.NoError(t, os.WriteFile(machine.ResolvConfs[0], []byte("nameserver 10.78.0.1\n"), 0o600))
	r.groups.refreshStale()
	n.ExpectServer("web", "10.78.0.1:53", "dns")
	n.ExpectServer("web", "10.77.0.1:53", "dns")
}
