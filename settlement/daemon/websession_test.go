package daemon

import (
	"crypto/sha256"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
)

func TestWebSessionsHoldOnEveryServerAndWithoutALeader(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	s, ctx := newServers(t, 3, 3), t.Context()
	nomad, _ := fakeNomad(t)
	for i := range s.cfgs {
		s.cfgs[i].Nomad = nomad
	}
	s.start(0, 1, 2)
	s.wait(0, 1, 2)
	ended, kept := access.NewWebSecret(), access.NewWebSecret()
	for _, secret := range []string{ended, kept} {
		hash := sha256.Sum256([]byte(secret))
		s.eventually("sign in", func() error {
			_, err := s.api(0).StartWebSession(ctx, &joulev1.StartWebSessionRequest{Key: secret, SecretSha256: hash[:]})
			return err
		})
	}
	s.eventually("sign out", func() error {
		_, err := s.api(1).EndWebSessions(ctx, &joulev1.EndWebSessionsRequest{Key: "out", SessionId: 1})
		return err
	})
	s.supplier(2, "caught-up")
	s.sees(2, "caught-up")
	s.mustStop(0)
	s.mustStop(1)
	ask := func(secret string) error {
		_, err := must(client.Dial("http://"+s.cfgs[2].Listen, "", client.WithToken(secret), client.WithConsistency("stale"))).ListAlerts(ctx, &joulev1.ListAlertsRequest{})
		return err
	}
	if keptErr, endedErr := ask(kept), ask(ended); keptErr != nil || endedErr == nil || !strings.Contains(endedErr.Error(), "has ended") {
		t.Errorf("got %v, and for the ended session %v", keptErr, endedErr)
	}
}
