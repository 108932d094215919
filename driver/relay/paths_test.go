package relay

import (
	"context"
	"crypto/ed25519"
	"errors"
	"log/slog"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/tunnel"
)

func TestW13_ThePathCountsBothLegs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		nearest, between, far, dead, refusing := &link{}, &link{}, &link{}, &link{}, &link{}
		legs := map[*link][2]time.Duration{nearest: {5 * ms, 150 * ms}, between: {40 * ms, 40 * ms}, far: {150 * ms, 5 * ms}, dead: {time.Hour, 0}}
		began := time.Now()
		paths := measurePaths(t.Context(), []*link{dead, refusing, nearest, between, far}, func(ctx context.Context, l *link) (time.Duration, error) {
			if l == refusing || !machine.Sleep(ctx, legs[l][0]) {
				return 0, errors.New("no answer")
			}
			return legs[l][1], nil
		})
		if paths[between] != 80*ms || paths[nearest] != 155*ms || paths[far]+paths[dead]+paths[refusing] != 0 || time.Since(began) != 80*ms {
			t.Errorf("got %v and %v after %v, of %v", paths[between], paths[nearest], time.Since(began), paths)
		}
	})
}

func TestAGatewayIsSteadyOnlyIfItKeptAnswering(t *testing.T) {
	for answers, want := range map[string]bool{"yyyyyy": true, "ynynyy": true, "yyynnnnny": false, "nnnnnyyy": true} {
		var p pulse
		for _, heard := range answers {
			p.note(heard == 'y')
		}
		if steady := p.answered >= steadyAfter; steady != want {
			t.Errorf("%s: steady is %t", answers, steady)
		}
	}
}

func TestOnlyAGatewayWithPrivateCallsIsGivenUpEarly(t *testing.T) {
	for _, tc := range []struct {
		calls     int64
		roundTrip time.Duration
		missed    int
		want      bool
	}{
		{1, 20 * time.Millisecond, lostAfter - 1, false},
		{1, 20 * time.Millisecond, lostAfter, true},
		{0, 20 * time.Millisecond, 4 * lostAfter, false},
		{1, 300 * time.Millisecond, lostAfter + 2, false},
		{1, 300 * time.Millisecond, lostAfter + 3, true},
	} {
		l := &link{}
		l.calls.Store(tc.calls)
		l.roundTrip.Store(int64(tc.roundTrip))
		g := &gateway{links: []*link{{}, l}, pulse: pulse{missed: tc.missed}}
		if g.isLost() != tc.want {
			t.Errorf("%+v: got the opposite", tc)
		}
	}
}

// connectTo starts gateways, and returns a host's connections to them once all are up.
func connectTo(t *testing.T, gateways int) (*uplinks, []hostapi.Gateway) {
	var list []hostapi.Gateway
	for range gateways {
		public, key, _ := ed25519.GenerateKey(nil)
		g, err := tunnel.NewGateway(key, func(ed25519.PublicKey) bool { return true })
		ln, listenErr := net.Listen("tcp", "127.0.0.1:0")
		if err := errors.Join(err, listenErr); err != nil {
			t.Fatal(err)
		}
		served := make(chan error)
		go func() { served <- g.Serve(ln) }()
		t.Cleanup(func() {
			_ = ln.Close()
			if err := <-served; !errors.Is(err, net.ErrClosed) {
				t.Error(err)
			}
			g.Close()
		})
		list = append(list, hostapi.Gateway{Address: ln.Addr().String(), PublicKey: public, Measures: true, TokenName: ln.Addr().String()})
	}
	_, key, _ := ed25519.GenerateKey(nil)
	u := newUplinks(t.Context(), key, nil, func() {}, slog.New(slog.DiscardHandler))
	t.Cleanup(u.close)
	u.update([]hostapi.ServerGateways{{Server: "s1", Reported: true, Gateways: list}})
	testkit.Until(t, time.Minute, "all gateways", func() bool { return len(u.idlestLinks()) == gateways })
	return u, list
}

func TestHostsLeaveARemovedGateway(t *testing.T) {
	u, list := connectTo(t, 2)
	behind := hostapi.ServerGateways{Server: "s2", Reported: true, Gateways: list}
	u.update([]hostapi.ServerGateways{{Server: "s1", Reported: true, Gateways: []hostapi.Gateway{list[0], {TokenName: list[1].TokenName, Revoked: true}}}, behind})
	testkit.Until(t, time.Minute, "one gateway", func() bool { return len(u.states()) == 1 })
	if left := u.states()[0]; left.Address != list[0].Address || left.Connections == 0 {
		t.Errorf("got %+v", left)
	}
}
