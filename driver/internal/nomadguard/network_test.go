package nomadguard

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/internal/cni"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/tools/testneeds"
)

func TestStatusOfAnInterface(t *testing.T) {
	for _, c := range []struct {
		addresses []string
		want      networkStatus
	}{
		{[]string{"127.0.0.1", "::1", "fe80::1"}, networkStatus{}},
		{[]string{"172.26.64.2", "fe80::1"}, networkStatus{"eth0", "172.26.64.2", ""}},
		{[]string{"fd00::2", "172.26.64.2"}, networkStatus{"eth0", "172.26.64.2", "fd00::2"}},
		{[]string{"fd00::2"}, networkStatus{"eth0", "fd00::2", "fd00::2"}},
	} {
		var addresses []net.Addr
		for _, address := range c.addresses {
			addresses = append(addresses, &net.IPNet{IP: net.ParseIP(address)})
		}
		if got := statusOf("eth0", addresses); got != c.want {
			t.Errorf("%q: got %+v, want %+v", c.addresses, got, c.want)
		}
	}
}

// mountNetwork makes a namespace as Nomad does. Its loopback stands for the interface that CNI's plugins add.
func mountNetwork(t *testing.T, path string, address net.IP) {
	testkit.WriteFile(t, path, "")
	t.Cleanup(func() { _ = unix.Unmount(path, unix.MNT_DETACH) }) // the repair may have removed it
	testkit.NoError(t, oci.InNewNetwork(func() error {
		if address != nil {
			socket := testkit.Must(unix.Socket(unix.AF_INET, unix.SOCK_DGRAM, 0))
			defer func() { _ = unix.Close(socket) }()
			request := testkit.Must(unix.NewIfreq("lo"))
			testkit.NoError(t, request.SetInet4Addr(address.To4()), unix.IoctlIfreq(socket, unix.SIOCSIFADDR, request))
		}
		return unix.Mount("/proc/thread-self/ns/net", path, "", unix.MS_BIND, "")
	}))
}

func TestN3_TheNextClientFindsEachNetwork(t *testing.T) {
	testneeds.Root(t)
	type entry struct{ NetworkStatus *networkStatus }
	stored := &networkStatus{InterfaceName: "eth0", Address: "172.26.64.9"}
	for name, c := range map[string]struct {
		address      net.IP
		event        string
		before, want *networkStatus
	}{
		"it is under a minute old": {address: net.ParseIP("172.26.64.2"), event: "Started", want: &networkStatus{InterfaceName: "lo", Address: "172.26.64.2"}},
		"the client has stored it": {address: net.ParseIP("172.26.64.2"), event: "Started", before: stored, want: stored},
		"its mode is none":         {event: "Started", want: &networkStatus{Address: noAddress}},
	} {
		t.Run(name, func(t *testing.T) {
			d, namespaces := dirs{state: t.TempDir()}, t.TempDir()
			writeState(t, d, []storedJob{{name: "a", state: "pending"}, {name: "without a namespace", state: "running"}})
			mountNetwork(t, filepath.Join(namespaces, "a"), c.address)
			withAllocation(t, d, func(b *bbolt.Bucket) error {
				if c.before != nil {
					testkit.NoError(t, edit(b, networkStatusKey, func(fields map[string]any) { fields["NetworkStatus"] = c.before }))
				}
				return edit(b.Bucket(taskBucket("a")), taskStateKey, func(fields map[string]any) { fields["Events"] = []taskEvent{{Type: c.event}} })
			})

			testkit.NoError(t, repairState(d, namespaces))

			var got entry
			withAllocation(t, d, func(b *bbolt.Bucket) error { return get(b, networkStatusKey, &got) })
			if (got.NetworkStatus == nil) != (c.want == nil) || c.want != nil && *got.NetworkStatus != *c.want {
				t.Errorf("got %+v, want %+v", got.NetworkStatus, c.want)
			}
			if left := testkit.Must(os.ReadDir(namespaces)); len(left) != 1 {
				t.Errorf("got the namespaces %v", left)
			}
		})
	}
}

// setUpScript runs the first $STEPS of the plugins, with Nomad's settings.
const setUpScript = `export CNI_COMMAND=ADD CNI_IFNAME=eth0
cni() { echo '{"cniVersion":"0.4.0","name":"nomad","type":"'$1'",'"$2}" | $CNI_PATH/$1; }
first=10.9.0.2
[ -n "$DATA_DIR" ] || first=10.9.0.100 # the two directories must not give out the same address
ipam='"ipam":{"type":"host-local","ranges":[[{"subnet":"10.9.0.0/24","rangeStart":"'$first'"}]],"dataDir":"'$DATA_DIR'"}'
[ $STEPS != 0 ] || exit 0
[ $STEPS != 1 ] || { cni host-local "$ipam"; exit; }
made=$(cni bridge '"bridge":"other","ipMasq":true,"isGateway":true,'"$ipam")
[ $STEPS != 2 ] || exit 0
cni firewall '"backend":"iptables","iptablesAdminChainName":"NOMAD-ADMIN","prevResult":'"$made"
[ $STEPS != 3 ] || exit 0
cni portmap '"snat":true,"runtimeConfig":{"portMappings":[{"hostPort":8080,"containerPort":80,"protocol":"udp"}]},"prevResult":'"$made"`

// leftoversScript prints all that the plugins have made for single allocations.
const leftoversScript = `iptables-save | grep -E 'CNI-(DN-)?[0-9a-f]{8}|10\.9\.0\.' | sed 's/ \[.*//'
ip link show type veth | grep -o 'veth[0-9a-f]*'
find /var/lib/cni /var/run/cni -name '10.*' 2>/dev/null || true`

func shell(t *testing.T, script string, env ...string) string {
	t.Helper()
	command := exec.Command("sh", "-ec", script)
	command.Env = append(os.Environ(), env...)
	output, err := command.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %s", err, output)
	}
	return string(output)
}

func TestN3_ANetworkThatNoClientWouldFinishIsReleased(t *testing.T) {
	testneeds.Root(t)
	plugins, missing := cni.Find("")
	if len(missing) > 0 {
		t.Skip("needs CNI's plugins")
	}
	const nomad16, nomad111, whole = "", "/var/run/cni", 4
	setUp := func(t *testing.T, path, dataDir string, steps int) {
		mountNetwork(t, path, nil)
		shell(t, setUpScript, "CNI_PATH="+plugins, "CNI_NETNS="+path, "CNI_CONTAINERID="+filepath.Base(path), "DATA_DIR="+dataDir, fmt.Sprint("STEPS=", steps))
	}
	namespaces := t.TempDir()
	setUp(t, filepath.Join(namespaces, "neighbour"), nomad111, whole)
	before := shell(t, leftoversScript)
	if !strings.Contains(before, "veth") || !strings.Contains(before, "--to-destination") {
		t.Fatalf("the neighbour's network is %q", before)
	}
	for name, c := range map[string]struct {
		state, events, dataDir string
		steps                  int // -1: the namespace isn't mounted
	}{
		"before the mount":       {"pending", "Received", nomad111, -1},
		"before the plugins":     {"pending", "Received", nomad111, 0},
		"with only an address":   {"pending", "Received", nomad111, 1},
		"before the firewall":    {"pending", "Received", nomad16, 2},
		"before the ports":       {"pending", "Received", nomad111, 3},
		"before the first task":  {"pending", "Received", nomad16, whole},
		"after the last task":    {"dead", "Started,Terminated", nomad111, whole},
		"at the last task's end": {"running", "Started,Terminated", nomad16, whole},
	} {
		t.Run(name, func(t *testing.T) {
			d, path := dirs{state: t.TempDir(), cniPath: "/missing:" + plugins}, filepath.Join(namespaces, "a")
			writeState(t, d, []storedJob{{name: "a", state: c.state}})
			withAllocation(t, d, func(b *bbolt.Bucket) error {
				return edit(b.Bucket(taskBucket("a")), taskStateKey, func(fields map[string]any) { fields["Events"] = eventsOf(c.events) })
			})
			if c.steps < 0 {
				testkit.WriteFile(t, path, "")
			} else {
				setUp(t, path, c.dataDir, c.steps)
			}

			testkit.NoError(t, repairState(d, namespaces))

			if after := shell(t, leftoversScript); after != before {
				t.Errorf("got:\n%s\nwant only the neighbour's:\n%s", after, before)
			}
			if left := testkit.Must(os.ReadDir(namespaces)); len(left) != 1 {
				t.Errorf("got the namespaces %v", left)
			}
		})
	}
}
