package container

import (
	"context"
	"errors"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/container/nettest"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/oci"
)

// A customer's groups reach each other's published ports, by the host's address and by
// their own; strangers' don't, nor does anybody reach the host.
func TestRealGroupsMeet(t *testing.T) {
	n := nettest.New(t, "web", "db", "stranger")
	n.Serve(n.Host, "host", 80)
	n.Serve(n.Host, "host", 25001) // as if something of the host's had a published port
	n.Serve(n.Path["db"], "db", 6379)
	n.Serve(n.Path["web"], "web", 80)
	n.Serve(n.Path["stranger"], "stranger", 80)

	newRunner := func() *Runner {
		r := New(Config{})
		r.groups.fence = func() (f *fence, err error) { // by the addresses of the test's host
			err = oci.InNetwork(n.Host, func() (err error) {
				f, err = r.cfg.Isolation.fence()
				return err
			})
			return f, err
		}
		return r
	}
	r := newRunner()
	join := func(r *Runner, group, customer string, ports ...hostapi.Port) {
		t.Helper()
		req := &hostapi.StartRequest{NetworkPath: n.Path[group], Namespace: customer, Ports: ports, Image: "x"}
		if err := r.fenceGroup(context.Background(), group, req, &oci.Task{NetworkPath: req.NetworkPath}, oci.Found{UserNamespace: true}); err != nil {
			t.Fatal(err)
		}
	}
	join(r, "web", "acme", hostapi.Port{HostIP: "198.51.100.1", Host: 25000, To: 80})
	join(r, "stranger", "evil", hostapi.Port{HostIP: "198.51.100.1", Host: 25002, To: 80})
	n.ExpectServer("web", "10.77.0.3:6379", "")
	db := []hostapi.Port{{HostIP: "198.51.100.1", Host: 25001, To: 6379}, {HostIP: "fd99::1", Host: 25001, To: 6379}}
	join(r, "db", "acme", db...)

	together := func() {
		t.Helper()
		for _, addr := range []string{"198.51.100.1:25001", "10.77.0.3:6379", "[fd99::1]:25001", "[fd77::3]:6379"} {
			n.ExpectServer("web", addr, "db")
			n.ExpectServer("stranger", addr, "")
		}
		n.ExpectServer("web", "198.51.100.1:25000", "web") // its own, as a service names it
		n.ExpectServer("db", "198.51.100.1:25000", "web")
		for _, from := range []string{"web", "db", "stranger"} {
			n.ExpectServer(from, "10.77.0.1:80", "")
			n.ExpectServer(from, "10.77.0.1:25001", "")
		}
		n.ExpectServer("web", "10.77.0.4:80", "")
		n.ExpectServer("web", "198.51.100.1:25002", "")
	}
	together()

	// Another hostd finds them as they are.
	r = newRunner()
	for group, customer := range map[string]string{"web": "acme", "stranger": "evil", "db": "acme"} {
		ports := map[string][]hostapi.Port{"web": {{HostIP: "198.51.100.1", Host: 25000, To: 80}}, "db": db}[group]
		g, err := r.groups.join(group, &hostapi.StartRequest{NetworkPath: n.Path[group], Namespace: customer, Ports: ports})
		if err != nil {
			t.Fatal(err)
		}
		g.inherited = true
	}
	r.groups.installMatching(func(*netGroup) bool { return true })
	together()

	// What is gone is closed, also to those who were connected: its address may be a
	// stranger's next.
	c, err := n.Dial("web", "198.51.100.1:25001")
	if err != nil || nettest.ServerName(c) != "db" {
		t.Fatalf("no connection: %v", err)
	}
	defer func() { _ = c.Close() }()
	r.Leave("db")
	if got := nettest.ServerName(c); got != "" {
		t.Errorf("%q still answers a connection from before", got)
	}
	// As with a program that restarts: nobody is told of closed networks.
	for _, addr := range []string{"198.51.100.1:25001", "10.77.0.3:6379", "[fd99::1]:25001"} {
		if c, err := n.Dial("web", addr); !errors.Is(err, unix.ECONNREFUSED) {
			t.Errorf("%s after its group's end: got %v, %v", addr, c, err)
		}
	}
	if to, err := refusedNetwork(t.Context(), n.Path["web"]); to != "" || err != nil {
		t.Errorf("got %q, %v, want nothing to tell", to, err)
	}
	join(r, "db", "acme", db...)
	together()
	r.Leave("db")
	n.ExpectServer("web", "198.51.100.1:25000", "web")
}
