package hostd

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/hostapi"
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
