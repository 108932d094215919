package daemon

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/internal/memorys3"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/audit"
	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

func TestHistoryBlock(t *testing.T) {
	for block, want := range map[string]string{
		`keep = "90"`:     `history.keep: want days from "1d" to "36500d", or "forever", got "90"`,
		`keep = "0d"`:     `got "0d"`,
		`keep = "99999d"`: `got "99999d"`,
		`keep = "90d"`:    "history.dir: want either a directory or an s3 block",
		`dir = "/x/old"`:  `history.dir: want an absolute path outside data_dir, got "/x/old"`,
	} {
		if _, err := load(t, "data_dir = \"/x\"\nhistory {\n"+block+"\n}\n"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", block, err, want)
		}
	}
	for keep, days := range map[string]time.Duration{"": 90, "7d": 7, "forever": 0} {
		cfg := Config{DataDir: "/x", History: &HistoryConfig{Keep: keep, Dir: "/old"}}
		if h, err := cfg.history(); err != nil || h.Keep != days*24*time.Hour {
			t.Errorf("keep %q: got %v, %v", keep, h.Keep, err)
		}
	}
}

// History moves to a bucket, and a server joins without copying it. That server's bills,
// statements, backups and audits are whole, and it restarts while the bucket is down.
func TestHistoryInABucket(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	var down atomic.Bool
	down.Store(true)
	s3 := memorys3.New()
	bucket := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if down.Load() {
			w.WriteHeader(http.StatusServiceUnavailable)
			return
		}
		s3.ServeHTTP(w, r)
	}))
	t.Cleanup(bucket.Close)
	ctx, s := t.Context(), newServers(t, 4, 3)
	nomad, _ := fakeNomad(t)
	secret := filepath.Join(s.dir, "secret")
	testkit.NoError(t, os.WriteFile(secret, []byte("secret"), 0o600))
	var nodes [4]*node.Node
	for i := range s.cfgs {
		c := &s.cfgs[i]
		c.Nomad, c.opened = nomad, func(n *node.Node) { nodes[i] = n }
		c.History = &HistoryConfig{Keep: "forever", S3: &S3Config{URL: bucket.URL + "/history", AccessKey: "id", SecretKeyFile: secret}}
		c.tuneHistory = func(h *node.History) {
			if h.SegmentBytes, h.PackEvery = 1000, 100*time.Millisecond; i < 3 {
				h.Keep = time.Millisecond
			}
		}
	}
	s.start(0, 1, 2)
	s.wait(0, 1, 2)
	key := s.world(0)
	lease, err := s.hosts(0).OpenLease(ctx, openRequest(key))
	testkit.NoError(t, err)
	s.session(0, key).settle(ledger.Record{Lease: ledger.LeaseID(lease.LeaseId), Seq: 1, Epoch: 1, Known: ledger.KnownAll, Final: true, Active: ledger.Totals{WallMs: 500}})
	for i := range 40 {
		s.supplier(0, fmt.Sprint("later-", i))
	}
	read := func(i int) (_ *joulev1.GetBillResponse, _ *joulev1.GetStatementResponse, fetches int, _ error) {
		api, err := client.Dial("http://"+s.cfgs[i].Listen, "", client.OnArchiveFetch(func() { fetches++ }))
		testkit.NoError(t, err)
		bill, billErr := api.GetBill(ctx, &joulev1.GetBillRequest{Customer: "acme"})
		statement, err := api.GetStatement(ctx, &joulev1.GetStatementRequest{Account: "acme"})
		return bill, statement, fetches, errors.Join(billErr, err)
	}
	wantBill, wantStatement, fetches, err := read(0)
	if testkit.NoError(t, err); fetches > 0 {
		t.Error("history has moved while the bucket was down")
	}
	down.Store(false)
	fromArchive := func(i int) error {
		bill, statement, fetches, err := read(i)
		if err != nil || fetches != 2 {
			return errors.Join(err, fmt.Errorf("%d answers of 2 came from the archive", fetches))
		}
		if !proto.Equal(bill.Leases[0], wantBill.Leases[0]) || !proto.Equal(statement, wantStatement) {
			t.Fatalf("got %v and %v, want %v and %v", bill, statement, wantBill, wantStatement)
		}
		return nil
	}
	for i := range 3 {
		s.eventually("read from the archive", func() error { return fromArchive(i) })
	}

	s.start(3)
	s.wait(3)
	s.sees(3, "later-39")
	testkit.NoError(t, fromArchive(3))
	s.eventually("get a vote", func() error {
		for _, p := range nodes[3].Store().Peers() {
			if p.Nonvoter {
				return fmt.Errorf("%s has none", p.ID)
			}
		}
		return nil
	})
	var saved strings.Builder
	testkit.NoError(t, nodes[3].Backup(ctx, &saved, backup.Meta{}))
	_, err = backup.Verify(strings.NewReader(saved.String()))
	history, historyErr := s.cfgs[3].history()
	testkit.NoError(t, err, historyErr)
	dir := filepath.Join(s.cfgs[3].DataDir, "journal")
	if r, err := audit.RunWith(ctx, dir, history.Archive); err != nil || len(r.Findings) > 0 || r.Records != 1 || !strings.Contains(r.Note, "from the archive") {
		t.Errorf("audit: got %+v, %v", r, err)
	}

	s.mustStop(3)
	down.Store(true)
	s.start(3)
	s.wait(3)
	s.supplier(3, "without-the-bucket")
	var refusal *client.Error
	if _, _, _, err := read(3); !errors.As(err, &refusal) || refusal.Reason != joulev1.ErrorReason_ERROR_REASON_UNAVAILABLE || !strings.Contains(refusal.Message, "archive") {
		t.Errorf("a bill without the bucket: got %v", err)
	}
	if _, err := audit.RunWith(ctx, dir, history.Archive); !errors.Is(err, journal.ErrArchive) {
		t.Errorf("an audit without the bucket: got %v", err)
	}
	s.eventually("notice the outage", func() error {
		if nodes[3].HistoryError() == nil {
			return errors.New("no error")
		}
		return nil
	})
	down.Store(false)
	s.eventually("notice its end", nodes[3].HistoryError)
	testkit.NoError(t, fromArchive(3))
}
