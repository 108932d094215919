package seal

import (
	"crypto/ed25519"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/journal"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

const testOrigin = "joule/0000000000000000"

var (
	testKey         = ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	testVerifierKey = testkit.Must(note.NewEd25519VerifierKey(testOrigin, testKey.Public().(ed25519.PublicKey)))
	testPolicy      = "log " + testVerifierKey + "\nquorum none\n"
)

type testSigner struct{ note.Verifier }

func (testSigner) Sign(text []byte) ([]byte, error) { return ed25519.Sign(testKey, text), nil }

// signedFile seals documents in a log of their own, as an operator who has all servers' keys can.
func signedFile(period *receipt.Period, documents []Document) []byte {
	s := New()
	s.Origin, s.Time, s.Pending = testOrigin, ledger.MonthOf(2027, 12).Start(), documents
	s.seal()
	var items []string
	for i, d := range documents {
		made := s.sealed[0]
		it := receipt.Item{Document: d.Text, Index: int64(i), Seal: made.Text, Path: testkit.Must(tlog.ProveRecord(int64(len(documents)), int64(i), made.DocumentHashes))}
		items = append(items, string(it.Text()))
	}
	head := torchwood.Checkpoint{Origin: testOrigin, Tree: s.Tree}
	return receipt.Assemble(period, items, string(testkit.Must(note.Sign(&note.Note{Text: head.String()}, testSigner{testkit.Must(note.NewVerifier(testVerifierKey))}))))
}

func verify(file []byte) (*receipt.Verified, error) {
	return receipt.Verify(file, testkit.Must(receipt.ParsePolicy([]byte(testPolicy))))
}

// byPeriod returns the documents of each party's days and months.
func byPeriod(documents []Document) map[receipt.Period][]Document {
	periods := map[receipt.Period][]Document{}
	for _, d := range documents {
		for _, owner := range d.Owners {
			for _, name := range []string{d.Day, d.Day[:len("2026-11")]} {
				if period := (receipt.Period{Name: name, Party: owner}); !strings.HasPrefix(owner, "host/") {
					periods[period] = append(periods[period], d)
				}
			}
		}
	}
	return periods
}

// What honest servers have sealed passes the comparison of lines and documents: by day, by month, while a day
// has no statement yet, and all in one file.
func TestHonestStatementsVerify(t *testing.T) {
	for _, dir := range testkit.Must(filepath.Glob("../../audit/testdata/version-*")) {
		documents, _ := sealJournal(t, filepath.Join(dir, "journal"), false)
		if _, err := verify(signedFile(nil, documents)); err != nil {
			t.Errorf("%s: %v", dir, err)
		}
		for period, own := range byPeriod(documents) {
			for _, part := range [][]Document{own, own[:len(own)-1], own[:len(own)/2]} {
				if _, err := verify(signedFile(&period, part)); err != nil {
					t.Errorf("%s, %d documents of %v: %v", dir, len(part), period, err)
				}
			}
		}
	}
}

// lie returns a day in which a statement and a document say these things, with balances that add up.
func lie(party, document string, lines ...string) []byte {
	const day = "2026-11-02"
	role, name, _ := strings.Cut(party, "/")
	title, body, _ := strings.Cut(document, "\n")
	text := fmt.Sprintf("%s\nday %s\n%s %s\n%s", title, day, role, name, body)
	statement := fmt.Sprintf("statement %s %s\nday %[1]s\n%[3]s %[4]s\nprevious none\ndocument %[5]s %[6]s\n", day, party, role, name, title, tlog.RecordHash([]byte(text)))
	var accounts []string
	sums := map[string]int64{}
	for _, line := range lines {
		var account, currency string
		var amount int64
		testkit.Must(fmt.Sscan(line, &account, &currency, &amount))
		if !slices.Contains(accounts, account+" "+currency) {
			accounts = append(accounts, account+" "+currency)
		}
		sums[account+" "+currency] += amount
		statement += "line " + line + "\n"
	}
	for _, account := range accounts {
		statement += fmt.Sprintln("balance", account, 0, sums[account])
	}
	return signedFile(&receipt.Period{Name: day, Party: party}, []Document{{Text: []byte(text)}, {Text: []byte(statement)}})
}

const (
	leaseOfToday = "lease L7\nhost h AA==\nopened 2026-11-02T00:00:00.000Z\nusage base 3600 1000000\ncost 1000\ncharged 1000 USD\n" +
		"rate 50000000 50000000 20000\nfee-ppm 20000\nfee 400\npaid 19600\nsigned withheld\n"
	directPayout    = "payout E9\namount 50 USD\nto -\nref w1\n"
	requestedPayout = "payout 3\namount 50 USD\nto bank\nref w1\n"
	finalFine       = "fine 2\nreason breach\namount 70 JOULE\nremedy 0\n"
	voidedFine      = "fine 2\nreason breach\namount 0 JOULE\nvoided 70\n"
)

func TestLinesMustAgreeWithDocuments(t *testing.T) {
	olderLease := strings.Replace(leaseOfToday, "opened 2026-11-02", "opened 2026-11-01", 1)
	for _, c := range []struct{ party, document, lines, want string }{
		{"customer/a", leaseOfToday, "customer/a USD -1000 lease L7", "[]"},
		{"customer/a", leaseOfToday, "customer/a USD -10000 lease L7", "lease L7: the statements change the balance by -0.000010000 USD for it, but its document justifies -0.000001000 USD"},
		{"customer/a", leaseOfToday, "customer/a USD -1000 lease L7;customer/a USD -1000 lease L7", "by -0.000002000 USD"},
		{"customer/a", leaseOfToday, "customer/a USD -9000 lease L7;hold/a USD 8000 lease L7", "leave 0.000008000 USD in its hold"},
		{"customer/a", leaseOfToday, "customer/a USD -9000 lease L7;owed/a USD 8000 lease L7", "of its owed account"},
		{"customer/a", leaseOfToday, "customer/a USD -1000 lease L7;customer/a JOULE -5 lease L7", "moves -0.000000005 JOULE"},
		{"customer/a", leaseOfToday, "customer/a USD -1000 lease L7;customer/a USD -9 lease L8;customer/a USD 9 lease L9", "[{lease USD 9 9}]"},
		{"customer/a", leaseOfToday, "customer/a USD -1000 lease L7;customer/a USD -9 charge - L7", "[{charge USD 9 0}]"},
		{"customer/a", olderLease, "customer/a USD 300 lease L7;hold/a USD -700 lease L7", "[]"},
		{"customer/a", olderLease, "customer/a USD -1001 lease L7", "by -0.000001001 USD"},
		{"customer/a", olderLease, "customer/a USD -9000 lease L7;hold/a USD 8500 lease L7", "in its hold"},
		{"supplier/s", leaseOfToday, "supplier/s JOULE 19600 lease L7", "[]"},
		{"supplier/s", leaseOfToday, "supplier/s JOULE 19599 lease L7", "justifies 0.000019600 JOULE"},
		{"supplier/s", leaseOfToday, "supplier/s JOULE 1 deposit x", "by 0.000000000 JOULE"},
		{"supplier/s", olderLease, "supplier/s JOULE -1 lease L7", "by -0.000000001 JOULE"},
		{"customer/a", directPayout, "customer/a USD -50 withdraw w1", "[]"},
		{"customer/a", directPayout, "customer/a USD -51 withdraw w1", "payout E9: the statements change"},
		{"customer/a", directPayout, "customer/a USD -51 withdraw w2", "payout E9: the statements change"},
		{"customer/a", requestedPayout, "customer/a USD -50 withdraw-request withdrawal/3", "[]"},
		{"customer/a", requestedPayout, "customer/a USD -7 withdraw-request withdrawal/4", "[{withdraw-request USD 7 0}]"},
		{"customer/a", requestedPayout, "customer/a USD -51 withdraw-request withdrawal/3", "payout 3: the statements change"},
		{"customer/a", requestedPayout, "customer/a JOULE -50 withdraw-request withdrawal/3", "its document is in USD"},
		{"supplier/s", finalFine, "supplier/s JOULE -30 fine fine/2;stake/s JOULE -40 fine fine/2", "[]"},
		{"supplier/s", finalFine, "stake/s JOULE -71 fine fine/2 L7", "fine 2: the statements change"},
		{"supplier/s", voidedFine, "stake/s JOULE 70 fine-return fine/2", "[]"},
		{"supplier/s", voidedFine, "stake/s JOULE -70 fine fine/2;stake/s JOULE 69 fine-return fine/2", "fine 2: the statements change"},
	} {
		withPeriod := lie(c.party, c.document, strings.Split(c.lines, ";")...)
		withoutPeriod := strings.Replace(string(withPeriod), "period 2026-11-02 "+c.party+"\n", "", 1)
		for _, file := range [][]byte{withPeriod, []byte(withoutPeriod)} {
			v, err := verify(file)
			got := fmt.Sprint(err)
			if err == nil {
				got = fmt.Sprint(v.Undocumented)
			}
			if !strings.Contains(got, c.want) || errors.Is(err, receipt.ErrFormat) {
				t.Errorf("%s: got %s, want %s", c.lines, got, c.want)
			}
		}
	}
}

// extraLeases returns a lease whose host has signed traffic and disk, and one whose record came with others.
func extraLeases(t *testing.T) (documents []Document) {
	w := newWorld(t, ledger.USD)
	w.do(&ledger.Mint{Amount: 1e15, Ref: "m"}, &ledger.Deposit{Customer: "acme", Currency: ledger.USD, Amount: 100e9, Ref: "pay"})
	signed, withheld := w.open(), w.open()
	w.now += 3600
	batch := &ledger.UsageBatch{Host: 1, Records: []ledger.Record{{Lease: signed, Seq: 1, Epoch: 1, Known: ledger.KnownAll, Final: true, Compact: true,
		Active: ledger.Totals{WallMs: 3600}, Extra: ledger.ExtraClaim{Known: 3, Active: ledger.ExtraTotals{5000, 70_000}}}}}
	batch.Signature = [64]byte(ed25519.Sign(testKey, wire.BatchSigningBytes(wire.AppendBatch(nil, batch.Host, batch.Boot, batch.Records))))
	w.do(batch)
	w.report(withheld, 1, 3600, true)
	w.do(&ledger.Tick{})
	w.has("lease L1", "signed BA") // batch version 4
	w.has("lease L2", "signed withheld")
	return []Document{{Text: []byte(w.documents["lease L1"])}, {Text: []byte(w.documents["lease L2"])}}
}

// The sealer still gives the vectors of all kinds of documents, whose verdicts package receipt checks.
func TestVectorsOfAllKinds(t *testing.T) {
	const dir = "../../../internal/receipt/testdata/v1-kinds"
	documents, _ := sealJournal(t, "../../audit/testdata/version-17/journal", false)
	month := func(party string) []byte {
		period := receipt.Period{Name: "2027-01", Party: party}
		return signedFile(&period, byPeriod(documents)[period])
	}
	others := slices.DeleteFunc(slices.Clone(documents), func(d Document) bool { return strings.HasPrefix(d.Name, "statement ") })
	for name, text := range map[string][]byte{
		"cluster.policy":         []byte(testPolicy),
		"former.policy":          []byte("until 2027-11-30T00:00:00.000Z\n" + testPolicy),
		"all-documents.receipt":  signedFile(nil, others),
		"customer-month.receipt": month("customer/acme"),
		"supplier-month.receipt": month("supplier/west"),
		"idle-month.receipt":     month("customer/nobody"),
		"extra-leases.receipt":   signedFile(nil, extraLeases(t)),
		"unknown-kind.receipt":   signedFile(nil, []Document{{Text: []byte("voucher 1\nday 2026-11-02\ncustomer a\ncolour blue\n")}}),
		"overcharged.receipt":    lie("customer/a", leaseOfToday, "customer/a USD -10000 lease L7"),
		"underpaid.receipt":      lie("supplier/s", leaseOfToday, "supplier/s JOULE 19599 lease L7"),
		"wrong-payout.receipt":   lie("customer/a", requestedPayout, "customer/a USD -51 withdraw-request withdrawal/3"),
		"wrong-fine.receipt":     lie("supplier/s", finalFine, "stake/s JOULE -71 fine fine/2"),
	} {
		path := filepath.Join(dir, name)
		kept, err := os.ReadFile(path)
		if err != nil && *update {
			testkit.Must(0, os.WriteFile(path, text, 0o644))
		} else if string(kept) != string(text) {
			t.Errorf("%s differs (%v):\n%s", name, err, text)
		}
	}
}

// The journals have every command. Each of their leases' documents comes back from its stub.
func TestStubsGiveTheirDocuments(t *testing.T) {
	for _, dir := range testkit.Must(filepath.Glob("../../audit/testdata/version-*")) {
		copied := t.TempDir() // Open writes indexes
		testkit.Must(0, os.CopyFS(copied, os.DirFS(filepath.Join(dir, "journal"))))
		j, s := testkit.Must(journal.Open(copied)), New()
		t.Cleanup(func() { testkit.Must(0, j.Close()) })
		for b, err := range j.Blocks(1) {
			s.Add(testkit.Must(b, err))
		}
		documents, _ := sealJournal(t, filepath.Join(dir, "journal"), false)
		for _, d := range documents {
			id := LeaseOf(d.Text)
			if id == 0 {
				continue
			}
			entries := testkit.Must(j.Sums(t.Context(), []ledger.LeaseID{id}, 0)).Leases[0]
			var lastUsage *wire.Block
			var hostKey [32]byte
			for _, e := range entries {
				if e.Kind == ledger.EntryUsage {
					lastUsage = testkit.Must(j.BlockOfEntry(t.Context(), e.Seq))
				}
				if opened, ok := e.Fact.(*ledger.LeaseOpened); ok {
					hostKey = s.HostKey(opened.Host)
				}
			}
			if got := Rebuild(Stub(d.Text), entries, lastUsage, hostKey); string(got) != string(d.Text) {
				t.Errorf("%s: got\n%s\nwant\n%s", dir, got, d.Text)
			}
		}
	}
}
