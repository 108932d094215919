package notary

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/receipt/pinned"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/raftstore"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
)

// server is a real node with a notary, under a clock that tests set.
type server struct {
	*Notary
	t     *testing.T
	cfg   Config
	clock atomic.Int64
	stop  func()
	pins  *pinned.Log
}

func newServer(t *testing.T, witnesses ...Witness) *server {
	return newServerWith(t, node.History{}, witnesses...)
}

func newServerWith(t *testing.T, history node.History, witnesses ...Witness) *server {
	t.Parallel()
	s, log := &server{t: t, pins: testkit.Must(pinned.Open(""))}, slog.New(slog.DiscardHandler)
	s.clock.Store(int64(ledger.MonthOf(2026, 11).Start()))
	dir, raft := t.TempDir(), raftstore.Default()
	raft.ID, raft.BindAddr, raft.Bootstrap, raft.Fatal = "s1", "127.0.0.1:0", []raftstore.Peer{{ID: "s1"}}, func(err error) { t.Error(err) }
	n := testkit.Must(node.Open(node.Config{Raft: raft, DataDir: dir, History: history, TrustClock: true, WallClock: func() time.Time { return time.UnixMilli(s.clock.Load()) }}, log))
	t.Cleanup(func() {
		s.stop()
		testkit.Must(0, n.Close())
	})
	s.cfg = Config{Dir: dir, Name: "s1", Node: n, Voters: func() []Voter { return []Voter{{ID: "s1"}} }, Witnesses: witnesses, Log: log}
	testkit.Must(0, n.WaitLeader(t.Context()))
	s.start()
	s.write(&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD})
	s.write(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 1e12, Ref: "pay"})
	return s
}

func (s *server) start() {
	n := testkit.Must(New(s.cfg))
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() { n.Run(ctx) })
	running.Go(func() { n.SealWhenDue(ctx) })
	s.Notary, s.stop = n, func() { cancel(); running.Wait() }
}

func (s *server) write(cmd ledger.Command) {
	res := testkit.Must(s.cfg.Node.Submit(s.t.Context(), ledger.Envelope{Key: rand.Text(), Command: cmd}))
	testkit.Must(0, res.Err())
}

func (s *server) payOut(n int) {
	var wg sync.WaitGroup
	for worker := range min(n, 100) {
		wg.Go(func() {
			for i := worker; i < n; i += 100 {
				s.write(&ledger.Withdraw{Party: ledger.PartyCustomer, Name: "acme", Currency: ledger.USD, Amount: 1, Ref: rand.Text()})
			}
		})
	}
	wg.Wait()
}

func (s *server) eventually(try func() error) {
	s.t.Helper()
	testkit.Eventually(s.t, time.Minute, "the notary", try)
}

// awaitMonth waits until acme's month verifies with so many documents, and returns the number of its pages.
func (s *server) awaitMonth(documents int) (pages int) {
	s.t.Helper()
	s.eventually(func() error {
		q := &Query{Owner: "customer/acme", Period: "2026-11", KnownSize: s.pins.KnownSize()}
		first, err := s.Answer(s.t.Context(), q)
		if err != nil {
			return err
		}
		pages = 1
		text, err := pinned.Collect(&receipt.Period{Name: q.Period, Party: q.Owner}, first, func(page string) (*joulev1.Receipts, error) {
			q.Page = page
			pages++
			return s.Answer(s.t.Context(), q)
		})
		if err != nil {
			return err
		}
		if v := testkit.Must(receipt.Verify(text, testkit.Must(s.pins.Advance(first.Log)))); len(v.Documents) != documents {
			return fmt.Errorf("got %d documents, want %d", len(v.Documents), documents)
		}
		return nil
	})
	return pages
}

// Nobody asks for a seal, and no command comes.
func TestIdleClusterSealsByItself(t *testing.T) {
	s := newServer(t)
	s.payOut(2500)
	s.clock.Add(60_000)
	if pages := s.awaitMonth(2500); pages < 2 {
		t.Errorf("got %d page, want several", pages)
	}
	s.clock.Add(24 * 3_600_000)
	s.awaitMonth(2501) // with the day's statement
	for _, page := range []string{"!", "AAAA", "fwAAAAAAAAA"} {
		if _, err := s.Answer(t.Context(), &Query{Owner: "customer/acme", Period: "2026-11", Page: page}); !errors.Is(err, ErrPage) {
			t.Errorf("page %q: got %v", page, err)
		}
	}
}

// The index is only a copy: the journal gives the same log again.
func TestDamagedIndexIsRebuilt(t *testing.T) {
	s := newServer(t)
	path := filepath.Join(s.cfg.Dir, indexFile)
	for i, damage := range []func([]byte) []byte{
		func(b []byte) []byte { return b },
		func(b []byte) []byte { return bytes.ReplaceAll(b, []byte("amount 1 USD"), []byte("amount 9 USD")) },
		func([]byte) []byte { return bytes.Repeat([]byte("x"), 1<<16) },
		func([]byte) []byte { return nil },
	} {
		s.payOut(1)
		s.clock.Add(60_000)
		s.awaitMonth(i + 1)
		s.stop()
		testkit.Must(0, os.WriteFile(path, damage(testkit.Must(os.ReadFile(path))), 0o600))
		s.start()
		s.awaitMonth(i + 1)
	}
}

// A witness is an outsider. Whatever it answers, receipts are signed, and the operator is told.
func TestBadWitness(t *testing.T) {
	var answer atomic.Pointer[http.HandlerFunc]
	answer.Store(new(http.HandlerFunc(http.NotFound)))
	witness := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { (*answer.Load())(w, r) }))
	t.Cleanup(witness.Close)
	_, key, _ := strings.Cut(string(testkit.Must(os.ReadFile("../../../internal/receipt/testdata/v1/cluster.policy"))), "witness w1 ")
	s := newServer(t, Witness{URL: witness.URL, Key: strings.Fields(key)[0]})
	for _, c := range []struct {
		status     int
		body, want string
	}{
		{http.StatusNotFound, "", "doesn't know log"},
		{http.StatusTemporaryRedirect, "", "it answers 307"},
		{http.StatusOK, "— witness.example AAAAAAAAAAAA\n", "isn't signed by the configured key"},
		{http.StatusConflict, "999\n", "history was lost or rewritten"},
		{http.StatusConflict, "-1\n", "which is no size"},
	} {
		answer.Store(new(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "/elsewhere")
			http.Error(w, strings.TrimSuffix(c.body, "\n"), c.status)
		})))
		s.payOut(1)
		s.eventually(func() error {
			_, err := s.Answer(t.Context(), &Query{Owner: "customer/acme", Period: "2026-11", SealNow: true})
			if alerts := fmt.Sprint(s.alerts(0)); err != nil || !strings.Contains(alerts, c.want) {
				return fmt.Errorf("got %v and %s, want an alert with %q", err, alerts, c.want)
			}
			return nil
		})
	}
}
