package relay

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/shim"
	"github.com/joulecloud/joule/driver/statefile"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/tunnel"
	"github.com/joulecloud/joule/tools/testneeds"
)

// rig is a gateway and a host's connections to it. The host's hostd is the test.
type rig struct {
	t      *testing.T
	tasks  *tasks
	host   tunnel.Host
	uplink *uplinks
}

func newRig(t *testing.T) *rig {
	t.Helper()
	testneeds.Root(t)
	gatePublic, gateKey, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	g, err := tunnel.NewGateway(gateKey, func(k ed25519.PublicKey) bool { return public.Equal(k) })
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- g.Serve(ln) }()
	log := slog.New(slog.DiscardHandler)
	r := &rig{t: t, tasks: newTasks(log), host: g.To(public)}
	ctx, cancel := context.WithCancel(context.Background())
	r.uplink = newUplinks(ctx, key, r.tasks.serve, func() {}, log)
	t.Cleanup(func() {
		cancel()
		r.uplink.close()
		r.tasks.replace(nil)
		_ = ln.Close()
		if err := <-served; !errors.Is(err, net.ErrClosed) {
			t.Errorf("serve: %v", err)
		}
		g.Close()
	})
	r.uplink.update([]hostapi.ServerGateways{{Server: "s1", Reported: true, Gateways: []hostapi.Gateway{{Address: ln.Addr().String(), PublicKey: gatePublic}}}})
	testkit.Until(t, 5*time.Second, "the host's connection", func() bool { return g.Connected(public) })
	return r
}

// task starts a process in a network, and leaves what a shim does of it.
func (r *rig) task(network string) (dir string) {
	r.t.Helper()
	cmd := exec.Command("sleep", "60")
	if err := oci.InNetwork(network, cmd.Start); err != nil {
		r.t.Fatal(err)
	}
	r.t.Cleanup(func() { _ = cmd.Process.Kill(); _ = cmd.Wait() })
	b, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(cmd.Process.Pid), "stat"))
	if err != nil {
		r.t.Fatal(err)
	}
	fields := strings.Fields(string(b[bytes.LastIndexByte(b, ')')+1:]))
	start, err := strconv.ParseUint(fields[19], 10, 64)
	if err != nil {
		r.t.Fatal(err)
	}
	boot, _, err := machine.BootID()
	if err != nil {
		r.t.Fatal(err)
	}
	dir = r.t.TempDir()
	if err := statefile.Put(filepath.Join(dir, shim.StartedFile), shim.Started{Pid: cmd.Process.Pid, StartTime: start, BootID: boot}); err != nil {
		r.t.Fatal(err)
	}
	return dir
}

func listen(t *testing.T, network, addr string) net.Listener {
	t.Helper()
	var ln net.Listener
	if err := oci.InNetwork(network, func() (err error) { ln, err = net.Listen("tcp", addr); return err }); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ln.Close() })
	go func() {
		for {
			c, err := ln.Accept()
			if err != nil {
				return
			}
			go func() { _, _ = io.Copy(c, c); _ = c.Close() }()
		}
	}()
	return ln
}

func isTimeout(err error) bool {
	var timeout net.Error
	return errors.As(err, &timeout) && timeout.Timeout()
}

func portOf(ln net.Listener) int { return ln.Addr().(*net.TCPAddr).Port }

func (r *rig) wants(lease uint64, epoch uint32, want tunnel.Reason) {
	r.t.Helper()
	c, err := r.host.Open(r.t.Context(), lease, epoch)
	var refused *tunnel.Refused
	if !errors.As(err, &refused) || refused.Reason != want {
		r.t.Errorf("lease %d, epoch %d: got %v, want %v", lease, epoch, err, want)
	}
	if c != nil {
		_ = c.Close()
	}
}

// /proc/PID/ns/net is the main thread's network, so no test may take that thread into another.
func init() { runtime.LockOSThread() }

// A task on the host's own network is refused, whoever says that it may be served: what
// listens on the host's loopback, as Nomad's API does, is out of users' reach.
func TestHostsNetworkIsOutOfReach(t *testing.T) {
	r := newRig(t)
	own := "/proc/" + strconv.Itoa(os.Getpid()) + "/ns/net"
	ln := listen(t, own, "127.0.0.1:0")
	r.tasks.replace([]hostapi.ServedTask{{Lease: 1, Epoch: 1, Runs: true, Port: portOf(ln), Dir: r.task(own)}})
	r.wants(1, 1, tunnel.NoService)
}

// W6: what hostd says last is what counts, at once.
func TestSlotsMove(t *testing.T) {
	r := newRig(t)
	network, _ := nettest.Namespace(t)
	if err := oci.InNetwork(network, func() error { return exec.Command("ip", "link", "set", "lo", "up").Run() }); err != nil {
		t.Skip("needs ip: ", err)
	}
	v4, v6 := listen(t, network, "127.0.0.1:0"), listen(t, network, "[::1]:0")
	dir := r.task(network)
	runs := hostapi.ServedTask{Lease: 1, Epoch: 2, Past: 1, Runs: true, Port: portOf(v4), Dir: dir}
	other := hostapi.ServedTask{Lease: 2, Epoch: 9, Runs: true, Port: portOf(v6), Dir: dir}
	r.tasks.replace([]hostapi.ServedTask{runs, other})
	open := map[uint64]net.Conn{}
	for lease, epoch := range map[uint64]uint32{1: 2, 2: 9} {
		c, err := r.host.Open(t.Context(), lease, epoch)
		if err != nil {
			t.Fatalf("lease %d: %v", lease, err)
		}
		defer func() { _ = c.Close() }()
		open[lease] = c
	}
	r.wants(1, 1, tunnel.NotHolder)
	r.wants(1, 3, tunnel.NotHolder)
	r.wants(3, 1, tunnel.NoService)

	frozen := runs
	frozen.Runs = false
	r.tasks.replace([]hostapi.ServedTask{frozen, other})
	_ = open[1].SetReadDeadline(time.Now().Add(5 * time.Second))
	if _, err := open[1].Read(make([]byte, 1)); err == nil || errors.Is(err, io.EOF) || isTimeout(err) {
		t.Errorf("a stream of a frozen task: got %v, want it broken off", err)
	}
	if _, err := io.WriteString(open[2], "x"); err != nil {
		t.Error(err)
	}
	if _, err := io.ReadFull(open[2], make([]byte, 1)); err != nil {
		t.Errorf("another task's stream: %v", err)
	}
	r.wants(1, 2, tunnel.NotRunning)

	_ = v4.Close()
	r.tasks.replace([]hostapi.ServedTask{runs, other})
	r.wants(1, 2, tunnel.NoListener)
	if err := os.Remove(filepath.Join(dir, shim.StartedFile)); err != nil {
		t.Fatal(err)
	}
	runs.Port++ // else what is known of its process stays
	r.tasks.replace([]hostapi.ServedTask{runs, other})
	r.wants(1, 2, tunnel.NotRunning)
}

// Gateways that one server names stay though another doesn't know them, and those that an
// earlier hostd heard of do until this one has.
func TestGatewaysOfAllServers(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	_, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	u := newUplinks(ctx, key, nil, func() {}, slog.New(slog.DiscardHandler))
	defer u.close()
	defer cancel()
	gateway := func(name string) hostapi.Gateway {
		return hostapi.Gateway{Name: name, Address: "127.0.0.1:1", PublicKey: bytes.Repeat([]byte(name), ed25519.PublicKeySize)}
	}
	named := func() string {
		u.mu.Lock()
		defer u.mu.Unlock()
		var out []string
		for _, name := range []string{"a", "b", "c"} {
			if g := u.gateways[string(gateway(name).PublicKey)]; g != nil && g.listed {
				out = append(out, name)
			}
		}
		return strings.Join(out, "")
	}
	for _, tt := range []struct {
		servers []hostapi.ServerGateways
		want    string
	}{
		{[]hostapi.ServerGateways{{Server: "1", Reported: true, Gateways: []hostapi.Gateway{gateway("a"), gateway("b")}}, {Server: "2"}}, "ab"},
		{[]hostapi.ServerGateways{{Server: "1", Reported: true, Gateways: []hostapi.Gateway{gateway("b")}}, {Server: "2", Reported: true, Gateways: []hostapi.Gateway{gateway("c")}}}, "bc"},
		{[]hostapi.ServerGateways{{Server: "1"}, {Server: "2"}}, "bc"}, // hostd began anew
		{[]hostapi.ServerGateways{{Server: "1", Reported: true}, {Server: "2"}}, "c"},
		{[]hostapi.ServerGateways{{Server: "1"}}, ""},
	} {
		if u.update(tt.servers); named() != tt.want {
			t.Errorf("%+v: got %q, want %q", tt.servers, named(), tt.want)
		}
	}
}

// W10: the host checks for itself who may reach a service.
func TestCallersAreChecked(t *testing.T) {
	ts := newTasks(slog.New(slog.DiscardHandler))
	for _, c := range []struct {
		caller        string
		private, want bool
	}{{"", false, true}, {"", true, false}, {"acme", true, true}, {"rival", false, false}, {"rival", true, false}} {
		ts.replace([]hostapi.ServedTask{{Lease: 1, Epoch: 1, Runs: true, Dir: t.TempDir(), Namespace: "acme", Private: c.private}})
		if _, refused := ts.holder(tunnel.Request{Header: tunnel.Header{Lease: 1, Epoch: 1, Caller: c.caller}}); (refused == nil) != c.want {
			t.Errorf("%+v: got %v", c, refused)
		}
	}
}
