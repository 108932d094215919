package nomadguard

import (
	"net"
	"os"
	"path/filepath"
	"testing"

	"go.etcd.io/bbolt"
	"golang.org/x/sys/unix"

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
		removed      bool
	}{
		"it is under a minute old": {address: net.ParseIP("172.26.64.2"), event: "Started", want: &networkStatus{InterfaceName: "lo", Address: "172.26.64.2"}},
		"the client has stored it": {address: net.ParseIP("172.26.64.2"), event: "Started", before: stored, want: stored},
		"its mode is none":         {event: "Started", want: &networkStatus{}},
		"it isn't set up yet":      {event: "Received", removed: true},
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
			if left := testkit.Must(os.ReadDir(namespaces)); (len(left) == 0) != c.removed {
				t.Errorf("got the namespaces %v", left)
			}
		})
	}
}
