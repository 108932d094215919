package hostd

import (
	"fmt"
	"os"
	"testing"

	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/session/sessiontest"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/wire"
)

// Files are recorded as their size times the time held, across a restart of hostd and until
// they are removed. Only one task of a group pays for the shared directory.
func TestRealDiskIsRecorded(t *testing.T) {
	const i = dimension.Disk - dimension.Core
	r := newRealRig(t)
	r.srv.Set(func(h *sessiontest.Hooks) { h.Prices = joulev1.NewPrices(dimension.Prices{dimension.Disk: 1}) })
	first := r.task(1, "head -c 8M /dev/urandom >/local/f; head -c 4M /dev/urandom >/alloc/f; exec sleep 600")
	second := r.task(2, "head -c 2M /dev/urandom >/local/f; exec sleep 600")
	second.AllocDir, second.StdoutPath, second.StderrPath = first.AllocDir, first.StdoutPath, first.StderrPath
	for _, req := range []*hostapi.StartRequest{first, second} {
		if st, err := r.client.Start(t.Context(), req); err != nil || st.Exit != nil {
			t.Fatalf("got %+v, %v", st, err)
		}
	}
	// Between two records, to within the millisecond that each is rounded by.
	held := func(from, to wire.Record, mib uint64) bool {
		ms, got := to.Active.WallMs-from.Active.WallMs, to.Extra.Active[i]-from.Extra.Active[i]
		return ms > 50 && (ms-1)*mib <= got && got <= (ms+1)*mib
	}
	awaitLevel := func(req *hostapi.StartRequest, mib uint64) (last wire.Record) {
		t.Helper()
		r.await(fmt.Sprint(mib, " MiB held"), func() bool {
			l := r.records(req, 2)
			last = l.Last()
			return held(l.Accepted[len(l.Accepted)-2], last, mib)
		})
		return last
	}
	awaitLevel(second, 2)
	before := awaitLevel(first, 12)
	r.kill()
	r.launch()
	r.records(first, len(r.records(first, 1).Accepted)+3)
	if after := awaitLevel(first, 12); !held(before, after, 12) {
		t.Errorf("got %+v, then %+v, want 12 MiB throughout", before, after)
	}
	if err := os.Remove(first.LocalDir + "/f"); err != nil {
		t.Fatal(err)
	}
	awaitLevel(first, 4)
}
