// Package nettest makes network namespaces that are joined as Nomad's bridge does it,
// for tests.
package nettest

import (
	"fmt"
	"net"
	"os/exec"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/tools/testneeds"
)

// Network is a host with a bridge and groups on it, all in network namespaces of
// the test's own. The host has a public address and a private one.
type Network struct {
	t    *testing.T
	Host string
	Path map[string]string // of each group's namespace
}

// NeedFirewall skips the test unless it can set up a task's network and its firewall.
func NeedFirewall(t *testing.T) {
	t.Helper()
	testneeds.Root(t)
	for _, program := range []string{"ip", "iptables-restore", "ip6tables-restore"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("needs ip and iptables: ", err)
		}
	}
}

// New creates a Network. The groups are at 10.77.0.2 and up, their host at 10.77.0.1.
func New(t *testing.T, groups ...string) *Network {
	t.Helper()
	NeedFirewall(t)
	n := &Network{t: t, Path: map[string]string{}}
	n.Host, _ = Namespace(t)
	n.Run(n.Host, `ip link set lo up; ip link add bridge type bridge; ip link set bridge up; ip addr add 10.77.0.1/24 dev bridge
		ip addr add fd77::1/64 dev bridge nodad; ip addr add 198.51.100.1/32 dev bridge; ip addr add fd99::1/128 dev bridge nodad`)
	for i, g := range groups {
		path, tid := Namespace(t)
		n.Path[g] = path
		n.Run(n.Host, fmt.Sprintf("ip link add g%d type veth peer name eth0 netns %d; ip link set g%[1]d master bridge; ip link set g%[1]d up", i, tid))
		n.Run(path, fmt.Sprintf(`ip link set lo up; ip link set eth0 up; ip addr add 10.77.0.%d/24 dev eth0; ip route add default via 10.77.0.1
			ip addr add fd77::%[1]d/64 dev eth0 nodad; ip route add default via fd77::1`, i+2))
	}
	return n
}

// Run runs a script in a namespace.
func (n *Network) Run(namespace, script string) {
	n.t.Helper()
	if err := oci.InNetwork(namespace, func() error {
		if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	}); err != nil {
		n.t.Fatal(err)
	}
}

// Serve answers with a name on a port of a namespace.
func (n *Network) Serve(namespace, name string, port int) {
	n.t.Helper()
	var l net.Listener
	if err := oci.InNetwork(namespace, func() (err error) {
		l, err = net.Listen("tcp", fmt.Sprintf(":%d", port))
		return err
	}); err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer func() { _ = c.Close() }()
				for b := make([]byte, 1); ; { // an answer for each byte
					if _, err := c.Read(b); err != nil {
						return
					}
					if _, err := c.Write([]byte(name + "\n")); err != nil {
						return
					}
				}
			}()
		}
	}()
}

// Dial connects a group to an address.
func (n *Network) Dial(from, addr string) (c net.Conn, err error) {
	err = oci.InNetwork(n.Path[from], func() (err error) {
		c, err = net.DialTimeout("tcp", addr, 2*time.Second)
		return err
	})
	return c, err
}

// ServerName returns the name of the server at the other end of c, or "" if none answers.
func ServerName(c net.Conn) string {
	b := make([]byte, 64)
	_ = c.SetDeadline(time.Now().Add(time.Second))
	if _, err := c.Write([]byte("?")); err != nil {
		return ""
	}
	k, _ := c.Read(b)
	return strings.TrimSpace(string(b[:k]))
}

// ExpectServer checks the name of the server that a group reaches at addr; "" expects none.
func (n *Network) ExpectServer(from, addr, want string) {
	n.t.Helper()
	got := ""
	c, err := n.Dial(from, addr)
	if err == nil {
		got = ServerName(c)
		_ = c.Close()
	}
	if got != want {
		n.t.Errorf("%s at %s: got %q, %v, want %q", from, addr, got, err, want)
	}
}

// Namespace makes a network namespace that is gone with the test, however it ends.
func Namespace(t *testing.T) (path string, tid int) {
	t.Helper()
	testneeds.Root(t)
	made, end := make(chan error), make(chan struct{})
	go func() {
		runtime.LockOSThread()
		tid = unix.Gettid()
		made <- unix.Unshare(unix.CLONE_NEWNET)
		<-end
	}()
	t.Cleanup(func() { close(end) })
	if err := <-made; err != nil {
		t.Fatal(err)
	}
	return fmt.Sprintf("/proc/self/task/%d/ns/net", tid), tid
}
