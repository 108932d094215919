package vm

import (
	"crypto/ed25519"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/hostd"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/tunnel"
)

// The package's relay carries a user's download through an upgrade of the package; systemd
// knows the new one, and starts another when that is killed.
func TestInstalledRelay(t *testing.T) {
	if _, err := os.Stat("/tests/joule-0.1.0.deb"); err != nil {
		t.Skip(needsMachine)
	}
	srv := sessiontest.New(t)
	srv.Set(func(h *sessiontest.Hooks) {
		h.MemberHeartbeatMs, h.Slot = 100, func(*joulev1.OpenLeaseRequest) uint32 { return 1 }
	})
	command(t, "dpkg", "-i", "/tests/joule-0.1.0.deb")
	defer command(t, "dpkg", "--purge", "joule")
	host, err := hostd.PublicKey("/var/lib/joule")
	if err != nil {
		t.Fatal(err)
	}
	srv.Enroll("h1", host)
	config := fmt.Sprintf("data_dir = \"/var/lib/joule\"\nhost = \"h1\"\nservers = [%q]\nallow_host_root = true\n"+withoutNomad, srv.URL())
	if err := os.WriteFile("/etc/joule/hostd.hcl", []byte(config), 0o644); err != nil {
		t.Fatal(err)
	}
	command(t, "systemctl", "restart", "joule-hostd")

	public, key, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	gateway, err := tunnel.NewGateway(key, func(k ed25519.PublicKey) bool { return host.Equal(k) })
	if err != nil {
		t.Fatal(err)
	}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	go func() { _ = gateway.Serve(ln) }() // until the listener is closed
	defer gateway.Close()
	defer func() { _ = ln.Close() }()
	srv.Gateways(&joulev1.Gateway{Name: "g", Address: ln.Addr().String(), PublicKey: public})

	client := hostapi.NewClient("/var/lib/joule/hostd.sock")
	srv.Await(t, "hostd's answer", func() bool { _, err := client.Host(t.Context()); return err == nil })
	req := usersTask(t)
	st, err := client.Start(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = client.Destroy(t.Context(), req.ID, true) }() // else the purge says that it is there
	var user net.Conn
	srv.Await(t, "a way to the task", func() bool {
		user, err = gateway.To(host).Open(t.Context(), st.LeaseID, 1)
		return err == nil
	})
	var got atomic.Int64
	over := make(chan error, 1)
	if _, err := io.WriteString(user, "more"); err != nil {
		t.Fatal(err)
	}
	go func() {
		b := make([]byte, 64<<10)
		for {
			n, err := user.Read(b)
			if got.Add(int64(n)); err != nil {
				over <- err
				return
			}
		}
	}()
	goesOn := func() {
		t.Helper()
		before := got.Load()
		srv.Await(t, "more of the download", func() bool { return got.Load() > before+1<<20 })
	}
	goesOn()
	old := mainPID(t)
	command(t, "dpkg", "-i", "/tests/joule-99.0.0.deb")
	srv.Await(t, "the new relay", func() bool {
		info, err := client.Host(t.Context())
		return err == nil && len(info.Relays) == 2 && strings.HasPrefix(info.Relays[0].Version, "99.0.0") && info.Relays[1].Leaving
	})
	goesOn()
	now := mainPID(t)
	if now == old || unix.Kill(old, 0) != nil {
		t.Errorf("systemd's relay is process %d, and was %d, which must still carry the download", now, old)
	}
	_ = user.Close()
	if err := <-over; err == nil {
		t.Error("a closed download can be read from")
	}
	srv.Await(t, "the old relay to end", func() bool { return unix.Kill(old, 0) != nil })
	if mainPID(t) != now {
		t.Error("the end of the old relay was taken for that of the new one")
	}
	if err := unix.Kill(now, unix.SIGKILL); err != nil {
		t.Fatal(err)
	}
	srv.Await(t, "another relay", func() bool {
		c, err := gateway.To(host).Open(t.Context(), st.LeaseID, 1)
		return err == nil && c.Close() == nil && mainPID(t) != now
	})
}

// mainPID is systemd's word on which process is the relay.
func mainPID(t *testing.T) int {
	t.Helper()
	out, err := exec.CommandContext(t.Context(), "systemctl", "show", "joule-relay", "--property=MainPID", "--value").Output()
	if err != nil {
		t.Fatal(err)
	}
	pid, _ := strconv.Atoi(strings.TrimSpace(string(out)))
	return pid
}

// usersTask is a request for a program that answers users.
func usersTask(t *testing.T) *hostapi.StartRequest {
	t.Helper()
	dir := t.TempDir()
	if err := os.Chmod(filepath.Dir(dir), 0o755); err != nil {
		t.Fatal(err)
	}
	req := &hostapi.StartRequest{ID: "alloc2/web/inv1", AllocID: "alloc2", Task: "web", Invocation: "inv1", MemoryMiB: 64,
		Command: "/local/users", Args: []string{"users", "8080"}, Pool: &hostapi.Pool{Active: 1}, Service: &hostapi.Service{Port: 8080}}
	for name, to := range map[string]*string{"alloc": &req.AllocDir, "local": &req.LocalDir, "secrets": &req.SecretsDir} {
		*to = filepath.Join(dir, name)
		if err := os.Mkdir(*to, 0o777); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(*to, 0o777); err != nil { // past the umask
			t.Fatal(err)
		}
	}
	program, err := exec.LookPath("escape")
	if err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(program)
	if err == nil {
		err = os.WriteFile(filepath.Join(req.LocalDir, "users"), b, 0o755)
	}
	if err != nil {
		t.Fatal(err)
	}
	return req
}
