package server

import (
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func TestAGatewayThatSharedItsTokenIsForgotten(t *testing.T) {
	gs, now := newGateways(), time.Now()
	gs.tokens.read = now
	seen := func(name, token string, disconnected time.Time) {
		gs.seen[name] = &gateway{Gateway: &joulev1.Gateway{Name: name, TokenName: token}, disconnected: disconnected}
	}
	seen("connected", "shared", time.Time{})
	seen("down", "shared", now)
	seen("own", "own", now.Add(-retiredAfter))
	seen("retired", "shared", now.Add(-retiredAfter))
	gs.known["key"] = gs.seen["connected"]
	got := ""
	for _, g := range gs.statuses(nil, time.Hour) {
		got += g.Name + " "
	}
	if got != "connected down own " {
		t.Errorf("got %s", got)
	}
}
