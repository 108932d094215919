package hostd

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session"
	"github.com/joulecloud/joule/internal/startcode"
	"github.com/joulecloud/joule/internal/testkit"
)

func TestR4_AnExitSaysThatTheClientWasAway(t *testing.T) {
	r := newRig(t).start()
	for i, c := range []struct {
		exit            int
		hasMarker, want bool
	}{{batchinit.ExitAbandoned, true, true}, {batchinit.ExitAbandoned, false, false}, {0, true, false}} {
		req := request(i + 1)
		req.LocalDir = t.TempDir()
		_, p := r.run(req)
		if c.hasMarker {
			testkit.NoError(t, os.WriteFile(filepath.Join(req.LocalDir, batchinit.NoClientFile), nil, 0o600))
		}
		p.end(c.exit, 0)
		reason := testkit.Must(r.client.Wait(t.Context(), req.ID)).Exit.Reason
		if (startcode.Of(reason) == startcode.NoClient) != c.want {
			t.Errorf("%+v: got the reason %q", c, reason)
		}
	}
}

func TestR3_AStoppedTaskSaysThatItHadNoFilesYet(t *testing.T) {
	r, req := newRig(t).start(), request(1)
	req.LocalDir = t.TempDir()
	r.run(req)
	testkit.NoError(t, os.WriteFile(filepath.Join(req.LocalDir, batchinit.NoClientFile), nil, 0o600))
	testkit.Must(r.client.Stop(t.Context(), req.ID, &hostapi.StopRequest{}))
	if reason := testkit.Must(r.client.Wait(t.Context(), req.ID)).Exit.Reason; startcode.Of(reason) != startcode.NoClient {
		t.Errorf("got the reason %q", reason)
	}
}

func TestR5_AStopAfterTheCommandsEndKeepsItsExitCode(t *testing.T) {
	for name, c := range map[string]struct {
		endsFirst bool
		exit      int
		signal    unix.Signal
		want      bool
	}{
		"delivered":           {true, 3, 0, true},
		"not delivered":       {true, batchinit.ExitIncomplete, 0, false},
		"a client of 0.6":     {true, 3, 0, false},
		"killed":              {true, 0, unix.SIGKILL, false},
		"ended by the signal": {false, 0, 0, false},
	} {
		t.Run(name, func(t *testing.T) {
			r, req := newRig(t).start(), request(1)
			req.LocalDir, req.Env = t.TempDir(), map[string]string{batchinit.ConfigVariable: fmt.Sprintf(`{"client_after_06": %t}`, name != "a client of 0.6")}
			_, p := r.run(req)
			endCommand := func() { testkit.WriteFile(t, filepath.Join(req.LocalDir, batchinit.EndedFile), "0") }
			if c.endsFirst {
				endCommand()
			}
			stop := &hostapi.StopRequest{TimeoutMs: 60_000}
			untilSignal, cancel := context.WithCancel(t.Context())
			defer cancel()
			p.onTerm(cancel)
			_, _ = r.client.Stop(untilSignal, req.ID, stop) // the task outlives the call
			endCommand()

			r.restart()
			p.onTerm(func() { p.end(c.exit, c.signal) })
			reason := testkit.Must(r.client.Stop(t.Context(), req.ID, stop)).Exit.Reason
			if (startcode.Of(reason) == startcode.Finished) != c.want {
				t.Errorf("got the reason %q", reason)
			}
		})
	}
}

func (p *fakeProc) onTerm(do func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.onSignal = func(sig unix.Signal) {
		if sig == unix.SIGTERM {
			do()
		}
	}
}

func TestTheKillTimeoutCountsFromTheSignal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &fakeProc{}
		p.onTerm(func() { time.Sleep(time.Second) })
		deadline := (&task{dir: t.TempDir()}).deliverStopSignal(p, unix.SIGTERM, time.Minute)
		if left := time.Until(deadline); left != time.Minute {
			t.Errorf("%v are left, want a minute", left)
		}
	})
}

func TestABucketsFaultIsNotBlamedOnSilentServers(t *testing.T) {
	err := eachServersFailure(&session.UnavailableError{Err: errors.New("https://s1: the bucket fails")})
	if want := "settlement server https://s1: the bucket fails"; err.Error() != want {
		t.Errorf("got %q, want %q", err, want)
	}
}
