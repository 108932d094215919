package overview

import (
	"context"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cluster"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/node"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/services"
	"github.com/joulecloud/joule/settlement/vitals"
	"github.com/joulecloud/joule/settlement/witness"
)

const usd, joule = 1_000_000_000, 1_000_000_000

var firstPage = Page{Size: 1000}

// world is a real ledger under a clock that tests move. Nomad and the other sources answer from its fields.
type world struct {
	tb    testing.TB
	o     *Overview
	l     *ledger.Ledger
	now   time.Time
	keys  int
	moves []ledger.Entry

	silent   map[uint32]time.Duration
	nodes    []nomad.Node
	jobs     map[string]*nomad.Job
	unplaced []nomad.Unplaced
	log      string
	services []*services.Service
	gateways []Gateway
	peers    []cluster.Peer
	vitals   vitals.Report
}

// newWorld has the customer acme with $100, and lab's hosts h1 and h2 at $0.36 an hour.
func newWorld(tb testing.TB) *world {
	w := &world{tb: tb, l: ledger.New(), now: time.Date(2026, 12, 1, 12, 0, 0, 0, time.UTC), silent: map[uint32]time.Duration{}, peers: []cluster.Peer{{Name: "s1", Healthy: true, BacksUp: true}}}
	w.serve(w)
	w.l.Apply(w.ms(), &ledger.Envelope{Command: &ledger.ReviseRules{}})
	w.do(&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: ledger.USD}, &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 100 * usd, Ref: "first"},
		&ledger.SetRate{NUSDPerJoule: usd / 20}, &ledger.Mint{Amount: 10_000 * joule, Ref: "first"}, &ledger.CreateSupplier{Name: "lab"})
	w.enroll("h1", "lab", 36*cent)
	w.enroll("h2", "lab", 36*cent)
	return w
}

// serve makes a new Overview, which caches nothing and waits for every answer.
func (w *world) serve(n Nomad) {
	w.o = New(Sources{Server: "s1", Node: w, History: w, Nomad: n, Cluster: w, Services: w, Witness: witness.New(),
		Now:      func() time.Time { return w.now },
		Vitals:   func() vitals.Report { return w.vitals },
		Heard:    func(host uint32) (time.Duration, bool) { return w.silent[host], true },
		Gateways: func() []Gateway { return w.gateways },
		GroupOf:  func(stored string) string { return stored },
		Owed: func(context.Context) (map[ledger.AccountID]ledger.NUSD, error) {
			owed, _ := w.l.NextOwed(0)
			return map[ledger.AccountID]ledger.NUSD{owed.Supplier: owed.NUSD}, nil
		}})
	w.o.timing = timing{wait: time.Hour, waitStale: time.Hour}
}

func (w *world) ms() ledger.Time { return ledger.Time(w.now.UnixMilli()) }

// do applies commands, and returns the id in the last result.
func (w *world) do(cmds ...ledger.Command) (id uint64) {
	w.tb.Helper()
	for _, cmd := range cmds {
		w.keys++
		res := w.l.Apply(w.ms(), &ledger.Envelope{Key: fmt.Sprint(w.keys), Command: cmd})
		if id = res.ID; res.Code != ledger.CodeOK && res.Code != ledger.CodeWaiting {
			w.tb.Fatalf("%T: %v", cmd, res.Err())
		}
		for _, e := range w.l.TakeEntries() {
			if e.Kind == ledger.EntrySlotMoved {
				w.moves = append(w.moves, e)
			}
		}
	}
	return id
}

// enroll adds a healthy host; with a price of 0 it has no offer.
func (w *world) enroll(name, supplier string, price ledger.NUSD) {
	w.do(&ledger.EnrollHost{Name: name, Supplier: supplier, Class: ledger.ClassCrowd, PublicKey: sha256.Sum256([]byte(name))})
	if price > 0 {
		w.do(&ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: price}, StandbyPercent: 25})
	}
	w.nodes = append(w.nodes, nomad.Node{Host: name, Open: true})
}

// open fills in what tests don't care about, and opens a lease of acme's.
func (w *world) open(c ledger.OpenLease) ledger.LeaseID {
	c.Namespace, c.Group, c.Task, c.Alloc, c.Invocation = "acme", "main", "main", fmt.Sprint("a", w.keys), "1"
	c.Resources = ledger.Resources{MilliCores: 2000, MemoryMiB: 64}
	return ledger.LeaseID(w.do(&c))
}

// run lets time pass, and has a lease report all of it with half a core used.
func (w *world) run(id ledger.LeaseID, d time.Duration, final bool) {
	w.tb.Helper()
	w.now = w.now.Add(d)
	le, _ := w.l.Lease(id)
	ms := uint64(w.ms() - le.Opened)
	res := w.l.Apply(w.ms(), &ledger.Envelope{Command: &ledger.UsageBatch{Host: le.Host, Records: []ledger.Record{{Lease: id, Seq: le.LastSeq + 1, Epoch: le.Epoch,
		Prev: le.LastHash, Hash: ledger.Hash{byte(le.LastSeq + 1)}, Known: ledger.KnownAll, Final: final, Active: ledger.Totals{WallMs: ms, CPUMs: ms / 2}}}}})
	if res.Code != ledger.CodeOK || res.Records[0].Status != ledger.RecordAccepted {
		w.tb.Fatalf("usage: %+v", res)
	}
}

func (w *world) Read(_ context.Context, fn func(*ledger.Ledger) error) error { return fn(w.l) }
func (w *world) ReadHere(fn func(*ledger.Ledger)) error                      { fn(w.l); return nil }
func (w *world) Sums() (int64, int64)                                        { return w.l.Sums() }
func (w *world) Peers() []cluster.Peer                                       { return w.peers }
func (w *world) Ping(context.Context) error                                  { return nil }
func (w *world) Nodes(context.Context) ([]nomad.Node, error)                 { return w.nodes, nil }
func (w *world) Unplaced(context.Context) ([]nomad.Unplaced, error)          { return w.unplaced, nil }
func (w *world) Jobs(context.Context, string) (map[string]*nomad.Job, error) { return w.jobs, nil }
func (w *world) Services() ([]*services.Service, bool, <-chan struct{})      { return w.services, true, nil }

func (w *world) LogTail(context.Context, string, string, string, string, int) ([]byte, error) {
	return []byte(w.log), nil
}

func (w *world) Status() node.Status {
	rates, _ := w.l.RateState()
	return node.Status{Leader: true, Rates: rates, Policy: w.l.Policy()}
}

func (w *world) Moves(context.Context, ledger.PoolID) (*joulev1.MovesResponse, error) {
	return &joulev1.MovesResponse{Size: &joulev1.PoolSize{Why: "3 requests at once"}}, nil
}

func (w *world) EntriesOfLease(_ context.Context, id ledger.LeaseID, r journal.Range) ([]ledger.Entry, error) {
	return slices.DeleteFunc(slices.Clone(w.moves), func(e ledger.Entry) bool { return e.LeaseID() != id || e.Time < r.From || e.Time >= r.To }), nil
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func severityName(s joulev1.Severity) string { return strings.TrimPrefix(s.String(), "SEVERITY_") }

func show(c *joulev1.Condition) string {
	return severityName(c.Severity) + " " + join(": ", c.Summary, c.Detail)
}

func wantLines[T any](t testing.TB, rows []T, line func(T) string, want ...string) {
	t.Helper()
	var got []string
	for _, row := range rows {
		got = append(got, line(row))
	}
	if !slices.Equal(got, want) {
		t.Errorf("got:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func wantAlerts(t testing.TB, r *joulev1.ListAlertsResponse, want ...string) {
	t.Helper()
	wantLines(t, r.Alerts, func(a *joulev1.Alert) string {
		if a.Advice == "" || strings.Contains(a.Advice, "%!") {
			t.Errorf("%s advises %q", a.Code, a.Advice)
		}
		return severityName(a.Severity) + " " + a.Code + ": " + a.Text
	}, want...)
}
