package hostd

import (
	"net"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/joulecloud/joule/driver/container/nettest"
)

// Where the supplier doesn't share the host's network, a task that Nomad made none
// for has a loopback alone, and is told.
func TestRealTaskWithoutTheHostsNetwork(t *testing.T) {
	r := newImageRig(t, "allow_host_network = false\n")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape", "copy"}}, nil)
	for i, tt := range []struct{ from, want string }{
		{"/proc/net/dev", "lo:"},
		{"/etc/hosts", "127.0.0.1 localhost\n"},
	} {
		req := r.imageTask(i+1, ref, tt.from, "/local/copy")
		st, out := r.run(req)
		if !strings.Contains(out, "copied <nil>") || !strings.Contains(strings.Join(st.Notes, "\n"), "no network") {
			t.Errorf("got %q, notes %q", out, st.Notes)
		}
		b, err := os.ReadFile(filepath.Join(req.LocalDir, "copy"))
		if text := string(b); err != nil || !strings.Contains(text, tt.want) || tt.from == "/proc/net/dev" && strings.Count(text, ":") != 1 {
			t.Errorf("%s in the task: got %q, %v", tt.from, b, err)
		}
	}
}

// What a task sees of interfaces in /sys are those of its own network, not the host's.
func TestRealSysOfOwnNetwork(t *testing.T) {
	nettest.NeedFirewall(t)
	r := newImageRig(t, "isolation {\n  allow_networks = [\"*\"]\n}\n")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	group, _ := nettest.Namespace(t)
	group = strings.Replace(group, "self", strconv.Itoa(os.Getpid()), 1) // hostd is another process
	host, err := net.Interfaces()
	if err != nil {
		t.Fatal(err)
	}
	look := []string{"look"}
	for _, i := range host {
		look = append(look, "/sys/class/net/"+i.Name+"/ifindex")
	}
	for i, tt := range []struct {
		network string // "": the host's
		seen    int
	}{{"", len(host)}, {"none", 0}, {group, 1}} {
		req := r.imageTask(i+1, ref, look...)
		if req.NetworkNone = tt.network == "none"; !req.NetworkNone {
			req.NetworkPath = tt.network
		}
		st, out := r.run(req)
		if req.NetworkNone { // the kernel takes a moment to remove the loopback of the network that this was
			out = strings.ReplaceAll(out, "/lo/ifindex: 1 <nil>", "")
		}
		if strings.Count(out, "<nil>") != tt.seen || strings.Contains(out, "/lo/ifindex: 1 <nil>") != (tt.seen > 0) {
			t.Errorf("in network %q: got %q, %+v, want %d interfaces", tt.network, out, st, tt.seen)
		}
	}
}

// A task's name is in /etc/hostname and $HOSTNAME, whatever its image has there, unless
// the job says something else.
func TestRealTaskKnowsItsName(t *testing.T) {
	r := newImageRig(t, "")
	ref := r.push("app:1", v1.Config{Entrypoint: []string{"/bin/escape"}}, nil)
	host, err := os.Hostname()
	if err != nil {
		t.Fatal(err)
	}
	for i, tt := range []struct{ name, env, want string }{{"box-7", "", "box-7"}, {"", "", host}, {"box-7", "mine", "mine"}} {
		req := r.imageTask(2*i+1, ref, "show")
		req.Hostname = tt.name
		if tt.env != "" {
			req.Env = map[string]string{"HOSTNAME": tt.env}
		}
		if st, out := r.run(req); !strings.Contains(out, "\nHOSTNAME="+tt.want+"\n") {
			t.Errorf("got %q, %+v, want HOSTNAME=%s", out, st, tt.want)
		}
		req = r.imageTask(2*i+2, ref, "copy", "/etc/hostname", "/local/copy")
		req.Hostname = tt.name
		_, out := r.run(req)
		want := host
		if tt.name != "" {
			want = tt.name
		}
		if b, err := os.ReadFile(filepath.Join(req.LocalDir, "copy")); err != nil || string(b) != want+"\n" {
			t.Errorf("/etc/hostname: got %q, %v (%s), want %q", b, err, out, want)
		}
	}
}
