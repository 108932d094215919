package e2e

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/sys/unix"
)

// network is what the first host makes networks of groups with: a bridge of its
// own, CNI's plugins, iptables.
type network struct {
	plugins string // CNI's; "": there are none here
	missing string // why there is no bridge
}

const (
	bridgeName   = "joule-e2e"
	bridgeSubnet = "10.203.117.0/24"
	lanName      = "joule-lan"
)

// addLAN gives the sandbox an address besides its loopback, at which tasks can reach the ports of their host.
var addLAN = sync.OnceValue(func() error {
	ip := exec.Command("ip", "-batch", "-")
	ip.Stdin = strings.NewReader(fmt.Sprintf("link add %[1]s type veth peer %[1]s-end\naddress add 10.203.118.1/24 dev %[1]s\n"+
		"link set %[1]s up\nlink set %[1]s-end up\n", lanName))
	return ip.Run()
})

func newNetwork() *network {
	n := &network{}
	for _, dir := range []string{"/opt/cni/bin", "/usr/lib/cni"} {
		if exists(filepath.Join(dir, "bridge")) {
			n.plugins = dir
			break
		}
	}
	if n.plugins == "" {
		n.missing = "needs CNI's plugins (containernetworking-plugins) in /opt/cni/bin or /usr/lib/cni"
		return n
	}
	if _, err := exec.LookPath("iptables"); err != nil {
		n.missing = "needs iptables"
	} else if err := addLAN(); err != nil {
		n.missing = "needs ip and veth: " + err.Error()
	}
	return n
}

// client is what the Nomad client is told of it.
func (n *network) client() string {
	if n.missing != "" {
		return ""
	}
	return fmt.Sprintf("  cni_path = %q\n  bridge_network_name = %q\n  bridge_network_subnet = %q\n  network_interface = %q\n",
		n.plugins, bridgeName, bridgeSubnet, lanName)
}

// says waits until a file of a task's directory holds the words.
func (f *fixture) says(t *testing.T, alloc, path string, words ...string) string {
	t.Helper()
	var out string
	eventually(t, nomadWait, "text in "+path, func() error {
		r, err := f.cluster.NomadAPI.AllocFS().Cat(&api.Allocation{ID: alloc}, path, nil)
		if err != nil {
			return err
		}
		defer r.Close()
		b, err := io.ReadAll(r)
		if err != nil {
			return err
		}
		out = string(b)
		for _, w := range words {
			if !strings.Contains(out, w) {
				return fmt.Errorf("got %q, want %q in it", out, w)
			}
		}
		return nil
	})
	return out
}

// hears connects and reads what is said.
func hears(addr string) (string, error) {
	c, err := net.DialTimeout("tcp", addr, time.Second)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if err := c.SetDeadline(time.Now().Add(2 * time.Second)); err != nil {
		return "", err
	}
	b, err := io.ReadAll(c)
	return string(b), err
}

// answered waits until the address says who it is.
func answered(t *testing.T, addr, want string) {
	t.Helper()
	eventually(t, 15*time.Second, "answer at "+addr, func() error {
		got, err := hears(addr)
		if err == nil && got != want {
			err = fmt.Errorf("got %q, want %q", got, want)
		}
		return err
	})
}

// A task on the host's network listens on the port that Nomad gave it.
func TestHostNetwork(t *testing.T) {
	f := plainCluster.share(t)
	ref := f.pushImage(t, "app:net")
	job, alloc := f.submit(t, task{args: []string{"serve", "127.0.0.1:${NOMAD_PORT_http}"}, config: map[string]any{"image": ref}, kind: "service",
		mutate: func(j *api.Job) {
			j.TaskGroups[0].Networks = []*api.NetworkResource{{Mode: "host", DynamicPorts: []api.Port{{Label: "http"}}}}
		}})
	f.running(t, alloc)
	a, _, err := f.cluster.NomadAPI.Allocations().Info(alloc, nil)
	if err != nil {
		t.Fatal(err)
	}
	ports := a.AllocatedResources.Shared.Ports
	if len(ports) != 1 {
		t.Fatalf("got ports %v, want one", ports)
	}
	answered(t, fmt.Sprintf("127.0.0.1:%d", ports[0].Value), "hello from main\n")
	f.nomad(t, "job", "stop", "-detach", job)
	f.exact(t, f.closed(t, alloc), "escape")
}

// A task without a network sees a loopback of its own and no more.
func TestNoNetwork(t *testing.T) {
	f := plainCluster.take(t)
	_, alloc := f.submit(t, task{command: "/bin/bash", config: map[string]any{"network_mode": "none"},
		args: []string{"-c", "cat /proc/net/dev > /alloc/devices; cat /etc/hosts > /alloc/hosts; hostname > /alloc/name; sleep 0.5"}})
	f.exact(t, f.closed(t, alloc), "bash")
	devices := f.says(t, alloc, "alloc/devices", "lo:")
	if got := strings.Count(devices, ":"); got != 1 {
		t.Errorf("got %d network devices, want only lo:\n%s", got, devices)
	}
	f.says(t, alloc, "alloc/hosts", "127.0.0.1 localhost\n", "127.0.1.1 "+alloc[:8]+"\n")
	f.says(t, alloc, "alloc/name", alloc[:8]+"\n")

	// Nomad's own word for it can be had of some versions only: the client of v1.11.2
	// fails to set such a group up before it asks any driver, that of v1.6.2 doesn't.
	_, alloc = f.submit(t, task{command: "/bin/bash", args: []string{"-c", "cat /proc/net/dev > /alloc/devices; sleep 0.5"}, direct: true, // admission would convert it
		mutate: func(j *api.Job) { j.TaskGroups[0].Networks = []*api.NetworkResource{{Mode: "none"}} }})
	if f.nomadFrom(t, 11) {
		failsWith(t, f, alloc, "network already configured but not found in state")
		return
	}
	if _, err := exec.LookPath("iptables-restore"); err != nil {
		failsWith(t, f, alloc, "iptables-restore")
		return
	}
	f.exact(t, f.closed(t, alloc), "bash")
	if devices := f.says(t, alloc, "alloc/devices", "lo:"); strings.Count(devices, ":") != 1 {
		t.Errorf("got more network devices than lo:\n%s", devices)
	}
	f.namespaceGone(t, alloc)
}

// A group on the bridge: its tasks share a namespace, a port below 1024 is open
// to an image's unprivileged user and mapped to one of the host, and the job's
// own DNS settings and host names are what the tasks see.
func TestBridgeNetwork(t *testing.T) {
	f := bridgeCluster.take(t)
	if f.network.missing != "" {
		t.Skip(f.network.missing)
	}
	ref := f.pushImage(t, "app:bridge")
	const peer = `cat /proc/net/dev > /alloc/devices; cat /etc/resolv.conf > /alloc/dns; cat /etc/hosts > /alloc/hosts
		until exec 3<>/dev/tcp/127.0.0.1/80; do sleep 0.1; done; cat <&3 > /alloc/heard; env > /alloc/env; cat /proc/sys/net/core/somaxconn > /alloc/backlog; sleep 600`
	docker := map[string]any{"image": ref, "ports": []string{"http"}, "port_map": []map[string]any{{"http": 80}}, "sysctl": []map[string]any{{"net.core.somaxconn": "777"}}}
	job, alloc := f.submit(t, task{args: []string{"serve", ":80"}, config: docker, kind: "service",
		mutate: func(j *api.Job) {
			g := j.TaskGroups[0]
			g.Tasks[0].User = "4242"
			g.Networks = []*api.NetworkResource{{
				Mode: "bridge", DynamicPorts: []api.Port{{Label: "http", To: 80}},
				DNS: &api.DNSConfig{Servers: []string{"198.51.100.53"}, Searches: []string{"joule.test"}, Options: []string{"ndots:3"}},
			}}
			beside := api.NewTask("peer", "joule")
			beside.Config = map[string]any{"command": "/bin/bash", "args": []string{"-c", peer}}
			beside.Resources, beside.LogConfig = g.Tasks[0].Resources, g.Tasks[0].LogConfig
			g.AddTask(beside)
		}})
	f.says(t, alloc, "alloc/heard", "hello from main\n")
	var a *api.Allocation
	eventually(t, nomadWait, "network status", func() (err error) {
		// The client tells the server of it a moment later.
		if a, _, err = f.cluster.NomadAPI.Allocations().Info(alloc, nil); err == nil && a.NetworkStatus == nil {
			err = errors.New("none yet")
		}
		return err
	})
	port := a.AllocatedResources.Shared.Ports[0]
	answered(t, fmt.Sprintf("%s:%d", port.HostIP, port.Value), "hello from main\n")
	answered(t, a.NetworkStatus.Address+":80", "hello from main\n")
	f.says(t, alloc, "alloc/devices", "lo:", "eth0:")
	f.says(t, alloc, "alloc/dns", "search joule.test\nnameserver 198.51.100.53\noptions ndots:3\n")
	f.says(t, alloc, "alloc/hosts", "127.0.1.1 "+alloc[:8]+"\n")
	f.says(t, alloc, "alloc/backlog", "777\n")
	f.says(t, alloc, "alloc/env", "NOMAD_PORT_http=80\n", fmt.Sprintf("NOMAD_HOST_PORT_http=%d\n", port.Value))
	// A command beside the task is in the same network, by every runc.
	f.nomad(t, "alloc", "exec", "-i=false", "-t=false", "-task", "main", alloc, "/bin/escape", "copy", "/proc/self/net/dev", "/alloc/beside")
	f.says(t, alloc, "alloc/beside", "lo:", "eth0:")
	f.nomad(t, "job", "stop", "-detach", job)
	eventually(t, nomadWait, "two closed leases", func() error {
		ls := f.leases(t, alloc)
		for _, l := range ls {
			if l.State != "closed" {
				return fmt.Errorf("lease L%d is %s", l.Id, l.State)
			}
		}
		if len(ls) != 2 {
			return fmt.Errorf("%d leases", len(ls))
		}
		return nil
	})
	for _, l := range f.leases(t, alloc) {
		f.exact(t, l, map[string]string{"main": "escape", "peer": "bash"}[l.Task])
	}
	f.namespaceGone(t, alloc)
}

// namespaceGone waits until Nomad has removed a group's network. An older one may fail to;
// hostd removes that once the allocation is collected.
func (f *fixture) namespaceGone(t *testing.T, alloc string) {
	t.Helper()
	if !f.nomadFrom(t, 11) {
		t.Log("not looked whether this older Nomad has removed the group's network")
		return
	}
	eventually(t, 30*time.Second, "namespace removed", func() error {
		if exists("/run/netns/" + alloc) {
			return errors.New("still there")
		}
		return nil
	})
}

// public makes a machine with a public address that this host has a way to. It is in
// a network namespace that is gone with the test, however it ends.
func public(t *testing.T, ip string) net.Listener {
	t.Helper()
	run := func(script string) error {
		out, err := exec.Command("sh", "-ec", script).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%s: %w: %s", script, err, out)
		}
		return err
	}
	made, joined, end := make(chan error), make(chan error), make(chan struct{})
	var tid int
	var l net.Listener
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		tid = unix.Gettid()
		made <- unix.Unshare(unix.CLONE_NEWNET)
		err := <-joined
		if err == nil {
			err = run("ip link set lo up; ip link set eth0 up; ip addr add " + ip + "/32 dev eth0; ip route add default dev eth0")
		}
		if err == nil {
			l, err = net.Listen("tcp", ip+":80")
		}
		made <- err
		<-end
	}()
	t.Cleanup(func() { close(end) })
	if err := <-made; err != nil {
		t.Fatal(err)
	}
	joined <- run(fmt.Sprintf("ip link add joule-public type veth peer name eth0 netns %d; ip link set joule-public up; ip route add %s dev joule-public", tid, ip))
	if err := <-made; err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

// A group on the bridge reaches the public internet, and nothing of its supplier's.
func TestBridgeFence(t *testing.T) {
	f := bridgeCluster.take(t)
	if f.network.missing != "" {
		t.Skip(f.network.missing)
	}
	open := public(t, "203.0.113.5").Addr().String()
	l, err := net.Listen("tcp4", ":0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	own, err := net.InterfaceAddrs()
	if err != nil {
		t.Fatal(err)
	}
	closed := []string{"169.254.169.254:80", fmt.Sprintf("10.203.117.1:%d", l.Addr().(*net.TCPAddr).Port)}
	for _, a := range own {
		if n, ok := a.(*net.IPNet); ok && n.IP.To4() != nil && !n.IP.IsLoopback() {
			closed = append(closed, fmt.Sprintf("%s:%d", n.IP, l.Addr().(*net.TCPAddr).Port))
		}
	}
	_, alloc := f.submit(t, task{args: append([]string{"reach", open}, closed...), config: map[string]any{"image": f.pushImage(t, "app:fence")},
		mutate: func(j *api.Job) { j.TaskGroups[0].Networks = []*api.NetworkResource{{Mode: "bridge"}} }})
	f.closed(t, alloc)
	want := []string{"reach " + open + ": <nil>\n"}
	for _, addr := range closed {
		want = append(want, fmt.Sprintf("reach %[1]s: dial tcp %[1]s: connect: no route to host\n", addr))
	}
	f.says(t, alloc, "main/local/out", want...)
	f.namespaceGone(t, alloc)
}
