package report_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/report"
	"github.com/joulecloud/joule/settlement/server"
	"github.com/joulecloud/joule/settlement/wire"
)

const usd = 1_000_000_000

var (
	customers = []string{"acme", "globex", "jou"} // the last pays in JOULE
	suppliers = []string{"west", "home"}
	hosts     = []string{"h1", "h2", "h3"}
	jobs      = []string{"web", "Web-2", "etl", "etl/run-1", "etl/dispatch-1", "=1+1"}
	beginning = time.Date(2026, 10, 20, 23, 0, 0, 0, time.UTC)
)

// world is a ledger with its journal, index and API, on a clock that the test sets.
type world struct {
	server.Node // what no read asks for
	t           testing.TB
	ledger      *ledger.Ledger
	journal     *journal.Journal
	path        string
	index       *report.Index
	api         *server.Server
	now         time.Time
}

func openWorld(t testing.TB, journalDir string) *world {
	j, err := journal.Open(journalDir)
	testkit.NoError(t, err)
	w := &world{t: t, ledger: ledger.New(), journal: j, path: filepath.Join(t.TempDir(), "reports.db"), now: beginning}
	w.openIndex()
	t.Cleanup(func() { testkit.NoError(t, w.index.Close()); testkit.NoError(t, j.Close()) })
	return w
}

func (w *world) openIndex() {
	log, cfg := slog.New(slog.DiscardHandler), server.Default()
	w.index = report.New(w.path, w.journal, log)
	w.index.WaitForever()
	cfg.Reports = w.index
	w.api = server.New(cfg, w, w.journal, nil, log)
}

func (w *world) Read(_ context.Context, fn func(*ledger.Ledger) error) error { return fn(w.ledger) }

func (w *world) Sums() (int64, int64) { return w.ledger.Sums() }

// try applies a command as one block.
func (w *world) try(c ledger.Command) ledger.Result {
	seq, digest := w.journal.Last()
	env := ledger.Envelope{Command: c}
	if _, keyless := c.(*ledger.UsageBatch); !keyless {
		env.Key = fmt.Sprint(seq)
	}
	res := w.ledger.Apply(ledger.Time(w.now.UnixMilli()), &env)
	b := wire.Block{Seq: seq + 1, Index: seq + 1, Time: w.ledger.Now(), Envelopes: []ledger.Envelope{env}, Results: []ledger.Result{res}, Entries: w.ledger.TakeEntries()}
	testkit.NoError(w.t, w.journal.Append(wire.AppendBlock(nil, digest, &b), &b))
	return res
}

func (w *world) do(commands ...ledger.Command) {
	w.t.Helper()
	for _, c := range commands {
		if res := w.try(c); res.Code != ledger.CodeOK {
			w.t.Fatalf("%T: %s", c, res.Msg)
		}
	}
}

func (w *world) report(r *joulev1.GetReportRequest) *joulev1.GetReportResponse {
	w.t.Helper()
	out, err := w.api.GetReport(w.t.Context(), r)
	testkit.NoError(w.t, err)
	return out
}

// newWorld has parties, hosts and deposits, and a treasury that soon runs out of JOULE.
func newWorld(t testing.TB) *world {
	w := openWorld(t, t.TempDir())
	const lots = 1_000_000 * usd
	w.do(&ledger.SetRate{NUSDPerJoule: 50_000_000}, &ledger.Mint{Amount: lots + 100*usd, Ref: "m"},
		&ledger.Withdraw{Party: ledger.PartyTreasury, Currency: ledger.JOULE, Amount: lots, Ref: "sold"},
		&ledger.CreateSupplier{Name: "west"}, &ledger.CreateSupplier{Name: "home"})
	for i, in := range []ledger.Currency{ledger.USD, ledger.USD, ledger.JOULE} {
		name := customers[i]
		w.do(&ledger.CreateCustomer{Name: name, Namespace: name, PayIn: in}, &ledger.Deposit{Customer: name, Currency: in, Amount: lots / 2, Ref: "PAY-" + name})
	}
	for i, name := range hosts {
		w.do(&ledger.EnrollHost{Name: name, Supplier: suppliers[i%2], Class: ledger.ClassCrowd, PublicKey: [32]byte{byte(i + 1)}},
			&ledger.SetOffer{Host: name, Prices: ledger.Prices{Base: 10_000_019, CPU: 30_000_001, Memory: 7}})
	}
	return w
}

func pick[T any](r *rand.Rand, of []T) T { return of[r.IntN(len(of))] }

func (w *world) open(customer, job, host, alloc string) {
	w.do(&ledger.OpenLease{Host: host, Namespace: customer, Job: job, Group: "g", Task: "t", Alloc: alloc, Invocation: "i",
		Resources: ledger.Resources{MilliCores: 1000, MemoryMiB: 64}})
}

// live makes random history, about four hours to a step.
func (w *world) live(r *rand.Rand, steps int) {
	for range steps {
		w.now = w.now.Add(time.Duration(r.Int64N(int64(8 * time.Hour))))
		v, some := w.ledger.Lease(w.ledger.LeaseCount() - ledger.LeaseID(r.IntN(8)))
		switch n := r.IntN(20); {
		case n < 3 || !some:
			w.open(pick(r, customers), pick(r, jobs), pick(r, hosts), fmt.Sprintf("%016x", r.Uint64()))
		case n == 3:
			w.do(&ledger.Mint{Amount: ledger.NJ(1 + r.Int64N(400*usd)), Ref: "m"})
		case n == 4:
			w.do(&ledger.SetRate{NUSDPerJoule: ledger.NUSD(40_000_000 + r.IntN(20_000_000))},
				&ledger.SetPolicy{FeePPM: r.Uint32N(200_000), SliceMs: 60_000})
		case n < 8:
			leg := pick(r, []ledger.CorrectionLeg{
				{From: ledger.PartyTreasury, To: ledger.PartyCustomer, Currency: v.PayIn},
				{From: ledger.PartyCustomer, To: ledger.PartyTreasury, Currency: v.PayIn},
				{From: ledger.PartySupplier, To: ledger.PartyTreasury, Currency: ledger.JOULE},
				{From: ledger.PartySupplier, To: ledger.PartyCustomer, Currency: ledger.JOULE}})
			leg.Amount = 1 + r.Int64N(1000)
			w.try(&ledger.Correct{Lease: v.ID, Entry: 1, Legs: []ledger.CorrectionLeg{leg}, Operator: "ann", Why: "test"})
		default:
			ms := uint64(w.now.UnixMilli() - int64(v.Opened))
			w.do(&ledger.UsageBatch{Host: v.Host, Records: []ledger.Record{{Lease: v.ID, Seq: v.LastSeq + 2, Epoch: 1, Known: ledger.KnownAll,
				Final: n == 8, Active: ledger.Totals{WallMs: ms, CPUMs: ms / 3, MemoryMiBMs: 64 * ms}}}})
		}
	}
}

func (w *world) ReadHere(fn func(*ledger.Ledger)) error {
	fn(w.ledger)
	return nil
}
