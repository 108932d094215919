package command_test

import (
	"context"
	"crypto/sha256"
	"io"
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/command"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// frames calls a function with each write.
type frames func(string)

func (f frames) Write(p []byte) (int, error) {
	f(string(p))
	return len(p), nil
}

func TestStatusWatchOutlastsItsServer(t *testing.T) {
	s := newScript(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	steps := []struct{ want, thenFault string }{{"Healthy", "unavailable"}, {"Health unknown", "none"}, {"Healthy", "none"}}
	out := frames(func(frame string) {
		if err := s.server.Fail("GetStatus", steps[0].thenFault); err != nil || !strings.HasPrefix(frame, steps[0].want) {
			t.Errorf("got %q, %v, want %q first", frame, err, steps[0].want)
		}
		if steps = steps[1:]; len(steps) == 0 {
			stop()
		}
	})
	if code := command.Main(ctx, command.Deps{Out: out, Err: io.Discard}, []string{"joule", "status", "--watch"}); code != 0 || len(steps) > 0 {
		t.Errorf("exit code %d, with %d frames missing", code, len(steps))
	}
}

func TestSignInLinkHasTheCodeThatWasStored(t *testing.T) {
	s := newScript(t)
	out, errs, _ := s.exec([]string{"joule", "login", "--web"})
	code, ok := strings.CutPrefix(strings.TrimSpace(out), s.url+"/sign-in?code=")
	if !ok || sha256.Sum256([]byte(code)) != [32]byte(s.server.Calls()[0].Request.(*joulev1.CreateSignInLinkRequest).CodeSha256) {
		t.Errorf("got %q, %q", out, errs)
	}
}
