package cluster_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/test/bufconn"

	"github.com/joulecloud/joule/raftstore"
)

// networks has the network of each test that runs in virtual time.
var networks sync.Map

// inVirtualTime runs a test whose boxes talk through memory. No pause of the machine then
// ends a leader's lease or counts as a stalled disk, however short the timeouts are.
func inVirtualTime(t *testing.T, test func(*testing.T)) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		networks.Store(t, new(network))
		t.Cleanup(func() {
			networks.Delete(t)
			time.Sleep(limit) // for the timeouts of calls to servers that have closed
		})
		test(t)
	})
}

// network has the last listener at each address.
type network struct{ listeners sync.Map }

type listener struct {
	*bufconn.Listener
	addr address
}

func (l listener) Addr() net.Addr { return l.addr }

type address string

func (address) Network() string  { return "tcp" }
func (a address) String() string { return string(a) }

func (n *network) listen(addr string) *raftstore.Mux {
	l := bufconn.Listen(256 << 10)
	n.listeners.Store(addr, l)
	return raftstore.NewMux(listener{l, address(addr)}, n.dial)
}

func (n *network) dial(ctx context.Context, addr string) (net.Conn, error) {
	l, ok := n.listeners.Load(addr)
	if !ok {
		return nil, fmt.Errorf("nobody listens at %s", addr)
	}
	return l.(*bufconn.Listener).DialContext(ctx)
}
