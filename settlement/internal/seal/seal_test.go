package seal

import (
	"crypto/ed25519"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

var update = flag.Bool("update", false, "add the roots of new journals to testdata/roots.txt, and write missing test vectors; neither ever changes")

// sealJournal returns a journal's documents and its log. With reload, the sealer is saved and loaded before each block.
func sealJournal(t *testing.T, dir string, reload bool) (documents []Document, log string) {
	t.Helper()
	s := New()
	add := func(b *wire.Block) {
		if reload {
			s = testkit.Must(Load(testkit.Must(s.Save())))
		}
		for _, sealed := range s.Add(b) {
			documents = append(documents, sealed.Documents...)
		}
	}
	for frame, err := range journal.Scan(dir) {
		if err != nil {
			t.Fatal(err)
		}
		add(frame.Block)
	}
	add(&wire.Block{Seq: s.Block + 1, Time: nextMonth(s.Time)})
	return documents, fmt.Sprint(s.Origin, " ", s.Tree.N, " ", s.Tree.Hash)
}

// The journals that the audit keeps of every release have every command. Each must give the log that it
// gave first, since witnesses and customers would take any other for a second history.
func TestRootsNeverChange(t *testing.T) {
	const path = "testdata/roots.txt"
	kept := string(testkit.Must(os.ReadFile(path)))
	kinds := map[string]int{}
	for _, dir := range testkit.Must(filepath.Glob("../../audit/testdata/version-*")) {
		documents, log := sealJournal(t, filepath.Join(dir, "journal"), false)
		if _, reloaded := sealJournal(t, filepath.Join(dir, "journal"), true); reloaded != log {
			t.Errorf("%s: got %s with restarts, %s without", dir, reloaded, log)
		}
		for _, d := range documents {
			parsed := testkit.Must(receipt.ParseDocument(d.Text))
			if _, err := parsed.Check(); err != nil {
				t.Errorf("%s: %v\n%s", dir, err, d.Text)
			}
			kinds[parsed.Kind()]++
		}
		name := filepath.Base(dir) + " "
		switch {
		case strings.Contains(kept, name+log+"\n"):
		case strings.Contains(kept, name):
			t.Errorf("%s now gives the log %s: change what only new commands or facts give", name, log)
		case *update:
			kept += name + log + "\n"
			testkit.Must(0, os.WriteFile(path, []byte(kept), 0o644))
		}
	}
	for _, kind := range []string{"lease", "payout", "fine", "invoice", "statement", "restore"} {
		if kinds[kind] == 0 {
			t.Errorf("no journal gives a %s: %v", kind, kinds)
		}
	}
}

// world is a ledger whose blocks a sealer follows.
type world struct {
	t         *testing.T
	ledger    *ledger.Ledger
	sealer    *Sealer
	now       ledger.Time
	documents map[string]string // that are sealed
}

func newWorld(t *testing.T, payIn ledger.Currency) *world {
	w := &world{t: t, ledger: ledger.New(), sealer: New(), now: ledger.MonthOf(2026, 11).Start() + 1000, documents: map[string]string{}}
	w.do(&ledger.SetRate{NUSDPerJoule: 50e6}, &ledger.SetPolicy{FeePPM: 20_000, SliceMs: 60_000},
		&ledger.CreateCustomer{Name: "acme", Namespace: "acme", PayIn: payIn}, &ledger.CreateSupplier{Name: "lab"},
		&ledger.EnrollHost{Name: "h", Supplier: "lab", Class: ledger.ClassCrowd, PublicKey: [32]byte(testKey.Public().(ed25519.PublicKey))}, &ledger.SetOffer{Host: "h", Prices: ledger.Prices{Base: 1e9}})
	return w
}

// do applies commands as one block, and returns the last one's id.
func (w *world) do(commands ...ledger.Command) uint64 {
	w.t.Helper()
	b := &wire.Block{Seq: w.sealer.Block + 1, Time: w.now}
	for i, cmd := range commands {
		env := ledger.Envelope{Key: fmt.Sprint(b.Seq, "-", i), Command: cmd}
		if _, isBatch := cmd.(*ledger.UsageBatch); isBatch || cmd.Kind() == ledger.KindTick {
			env.Key = ""
		}
		res := w.ledger.Apply(w.now, &env)
		if res.Err() != nil {
			w.t.Fatalf("%T: %v", cmd, res.Err())
		}
		b.Envelopes, b.Results = append(b.Envelopes, env), append(b.Results, res)
	}
	b.Entries = w.ledger.TakeEntries()
	for _, sealed := range w.sealer.Add(b) {
		for _, d := range sealed.Documents {
			if _, err := testkit.Must(receipt.ParseDocument(d.Text)).Check(); err != nil {
				w.t.Errorf("%v\n%s", err, d.Text)
			}
			w.documents[d.Name] = string(d.Text)
		}
	}
	return b.Results[len(b.Results)-1].ID
}

func (w *world) open() ledger.LeaseID {
	return ledger.LeaseID(w.do(&ledger.OpenLease{Host: "h", Namespace: "acme", Job: "a job", Group: "g", Task: "t", Alloc: fmt.Sprint(w.sealer.Block), Invocation: "1",
		Resources: ledger.Resources{MilliCores: 1000, MemoryMiB: 1}}))
}

// report sends a record together with one of an unknown lease, as older hosts mix them.
func (w *world) report(id ledger.LeaseID, seq, ms uint64, final bool) {
	record := ledger.Record{Lease: id, Seq: seq, Epoch: 1, Known: ledger.KnownAll, Final: final, Active: ledger.Totals{WallMs: ms}}
	w.do(&ledger.UsageBatch{Host: 1, Records: []ledger.Record{record, {Lease: 999, Seq: 1, Epoch: 1}}})
}

func (w *world) has(name string, lines ...string) {
	w.t.Helper()
	for _, line := range lines {
		if !strings.Contains(w.documents[name], "\n"+line) {
			w.t.Errorf("%s lacks %q:\n%s", name, line, w.documents[name])
		}
	}
}

// A lease that runs through midnight and many exchange rates has a short document, and a line in each day's statement.
func TestLongLease(t *testing.T) {
	w := newWorld(t, ledger.USD)
	w.do(&ledger.Mint{Amount: 1e15, Ref: "m"}, &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 100e9, Ref: "pay 1"})
	id := w.open()
	for hour := uint64(1); hour <= 30; hour++ {
		w.now += 3_600_000
		w.do(&ledger.SetRate{NUSDPerJoule: ledger.NUSD(50e6 + 7*hour)})
		w.report(id, hour, hour*3_600_000, hour == 30)
	}
	if due, _ := w.sealer.Due(); w.documents["lease L1"] != "" || due != w.now+59_000 {
		t.Errorf("got a seal due %d ms after the lease's end, want it at the minute's end", due-w.now)
	}
	w.now += minuteMs
	w.do(&ledger.SetRate{NUSDPerJoule: 50e6})
	w.has("lease L1", "task a%20job t ", "charged 30000000000 USD\n", "rate 50000007 50000007 ", "rate 50000028 50000210 ", "signed withheld\n")
	w.has("statement 2026-11-01 customer/acme", "previous none\n", "line customer/acme USD 100000000000 deposit pay%201\n", "line hold/acme USD ")

	// An idle cluster needs one block after the day, and one after the month.
	for _, want := range []string{"2026-11-03", "2026-12-01"} {
		w.now, _ = w.sealer.Due()
		if dayOf(w.now) != want {
			t.Fatalf("got a seal due on %s, want %s", dayOf(w.now), want)
		}
		w.do(&ledger.Tick{})
	}
	w.has("statement 2026-11-02 customer/acme", "previous 2026-11-01\n", "document lease L1 ", "balance hold/acme USD ")
	w.has("statement 2026-11-30 customer/acme", "previous 2026-11-02\n", "ends 2026-11\n", "balance customer/acme USD 70000000000 70000000000\n")
	if _, waiting := w.sealer.Due(); waiting {
		t.Error("a seal is due although nothing has happened")
	}
}

// A lease is final only when its supplier is paid.
func TestLeaseWaitsForConversion(t *testing.T) {
	w := newWorld(t, ledger.USD)
	w.do(&ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 100e9, Ref: "pay"})
	id := w.open()
	w.now += 3600
	w.report(id, 1, 3600, true)
	w.do(&ledger.Tick{})
	if _, ended := w.sealer.Unfinished(id); !ended || len(w.documents) > 0 {
		t.Fatalf("got documents %v although the treasury has no JOULE", w.documents)
	}
	w.do(&ledger.Mint{Amount: 1e15, Ref: "m"})
	w.do(&ledger.Tick{})
	w.has("lease L1", "charged 1000000 USD\n", "paid 19600000\n")
}
