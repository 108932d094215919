package tunnel

import (
	"errors"
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

var testSecret = []byte("what the servers have sent")

func TestOnlyATicketForItsKeyReachesAClient(t *testing.T) {
	gate, key := newKey(t), newKey(t)
	g := testkit.Must(NewGateway(gate, nil))
	g.HostMeetings(t.Context(), func() []byte { return testSecret })
	l := testkit.Must(net.Listen("tcp", "127.0.0.1:0"))
	defer func() { _ = l.Close() }()
	go func() { _ = g.Serve(l) }()
	meet := func(ticket []byte) (net.Conn, error) {
		return MeetClient(t.Context(), l.Addr().String(), public(gate), ticket)
	}
	wantRefusal := func(name string, ticket []byte, want Reason) {
		t.Helper()
		_, err := meet(ticket)
		if refused, ok := errors.AsType[*Refused](err); !ok || refused.Reason != want {
			t.Errorf("%s: got %v, want %v", name, err, want)
		}
	}
	good := NewTicket(testSecret, 1, public(key))
	wantRefusal("another client's ticket", NewTicket(testSecret, 1, public(newKey(t))), NotRunning)
	client := testkit.Must(AwaitHost(t.Context(), l.Addr().String(), public(gate), key))
	defer func() { _ = client.Close() }()
	wantRefusal("another cluster's ticket", NewTicket([]byte("other"), 1, public(key)), NotAllowed)
	wantRefusal("a ticket without its MAC", good[:ticketBodyBytes], NotAllowed)
	wantRefusal("a short ticket", good[:3], NotAllowed)

	host := testkit.Must(meet(good))
	testkit.Must(io.WriteString(host, "output"))
	testkit.NoError(t, host.Close())
	if got, err := io.ReadAll(client); string(got) != "output" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
	wantRefusal("the same ticket again", good, NotRunning)
}

func TestAGatewayWithoutMeetingsRefusesAClient(t *testing.T) {
	p := newPair(t)
	if _, err := AwaitHost(t.Context(), p.addr, public(p.gate), newKey(t)); err == nil {
		t.Error("it was accepted")
	}
}

func TestTicketsExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		key := public(newKey(t))
		ticket := NewTicket(testSecret, 7, key)
		if host, client, valid := checkTicket(testSecret, ticket); !valid || host != 7 || !key.Equal(client) {
			t.Errorf("got host %d, %t", host, valid)
		}
		if _, _, valid := checkTicket(nil, NewTicket(nil, 7, key)); valid {
			t.Error("a gateway without a secret takes a ticket")
		}
		time.Sleep(ticketLife + time.Second)
		if _, _, valid := checkTicket(testSecret, ticket); valid {
			t.Error("it is still valid")
		}
	})
}
