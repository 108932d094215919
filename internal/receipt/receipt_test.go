package receipt

import (
	"bytes"
	"crypto/ed25519"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/settlement/wire"
)

func vector(name string) []byte { return testkit.Must(os.ReadFile(filepath.Join("testdata/v1", name))) }

func clusterPolicy() *Policy { return testkit.Must(ParsePolicy(vector("cluster.policy"))) }

// The files of every release keep their verdicts. Never change them: add a directory.
func TestVectors(t *testing.T) {
	for _, list := range testkit.Must(filepath.Glob("testdata/*/vectors.txt")) {
		read := func(name string) []byte { return testkit.Must(os.ReadFile(filepath.Join(filepath.Dir(list), name))) }
		for line := range strings.Lines(string(read("vectors.txt"))) {
			fields := strings.Fields(line)
			if fields[0] == "#" {
				continue
			}
			got := "valid"
			if _, err := Verify(read(fields[0]), testkit.Must(ParsePolicy(read(fields[1])))); err != nil {
				got = "invalid: " + err.Error()
			}
			verdict, cause, _ := strings.Cut(strings.Join(fields[2:], " "), ": ")
			if !strings.HasPrefix(got, verdict) || !strings.Contains(got, cause) {
				t.Errorf("%s: got %s", strings.TrimSpace(line), got)
			}
		}
	}
}

// Signatures apart, no byte can change. A damaged signature fails too, or isn't counted.
func TestEveryChangedByteFails(t *testing.T) {
	text, policy := vector("lease.receipt"), clusterPolicy()
	signatures := bytes.Index(text, []byte("— "))
	for i := range text {
		for _, flip := range []byte{1, 0x20} {
			changed := bytes.Clone(text)
			changed[i] ^= flip
			if v, err := Verify(changed, policy); err == nil && i < signatures {
				t.Fatalf("byte %d changed to %q: got %+v", i, changed[i], v)
			}
			if i >= signatures {
				break
			}
		}
	}
}

func TestEveryTruncationFails(t *testing.T) {
	text, policy := vector("lease.receipt"), clusterPolicy()
	for n := range text {
		if _, err := Verify(text[:n], policy); err == nil {
			t.Fatalf("the first %d of %d bytes pass", n, len(text))
		}
	}
}

// The end of a receipt is a c2sp.org/tlog-proof of its seal, which stock tools verify.
func TestEndIsStockProof(t *testing.T) {
	text := vector("lease.receipt")
	f := testkit.Must(parseFile(text))
	proof := text[bytes.Index(text, []byte(proofHeader)):]
	if err := torchwood.VerifyProof(testkit.Must(torchwood.ParsePolicy(vector("cluster.policy"))), tlog.RecordHash(f.items[0].Seal), proof); err != nil {
		t.Error(err)
	}
}

// A year of seals, 131,072 documents in one minute, five servers, a witness and long names.
func TestSizeInALargeCluster(t *testing.T) {
	f := testkit.Must(parseFile(vector("lease.receipt")))
	it := f.items[0]
	it.Path, it.SealPath = make(tlog.RecordProof, 17), make(tlog.RecordProof, 20)
	it.Document = append(it.Document, strings.Repeat("x", 200)+strings.Repeat("rate 50000000 50000000 1000000000000\n", 3)...)
	signature := strings.SplitAfter(string(f.checkpoint), "\n")[4]
	size := len(Assemble(nil, []string{string(it.Text())}, string(f.checkpoint)+signature+signature))
	t.Logf("%d bytes", size)
	if size >= 4000 {
		t.Errorf("got %d bytes, want under 4 kB", size)
	}
}

// Even what all servers have signed must add up.
func TestSealedLiesFail(t *testing.T) {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	encode := base64.StdEncoding.EncodeToString
	batch := wire.AppendBatch(nil, 1, [16]byte{}, []wire.Record{{Lease: 7, Seq: 1, Epoch: 1, Known: 15, Final: true, Active: wire.Totals{WallMs: 3600}}})
	signed := fmt.Sprint("signed ", encode(batch), " ", encode(ed25519.Sign(key, wire.BatchSigningBytes(batch))))
	lease := fmt.Sprintf("lease L7\nhost h %s\nusage base 3600 1000000\ncost 1000\ncharged 1000 USD\nrate 50000000 50000000 20000\nfee-ppm 20000\nfee 400\npaid 19600\n%s\n",
		encode(key.Public().(ed25519.PublicKey)), signed)
	statement := "statement 2026-11-01 customer/a\nbalance customer/a USD 5 12\nline customer/a USD 10 deposit x\nline customer/a USD -3 lease L1\n"
	for _, c := range []struct{ text, old, new, want string }{
		{lease, "", "", ""},
		{lease, "cost 1000", "cost 1001", "its usage at its prices costs 1000"},
		{lease, "charged 1000", "charged 1001", "it was charged 1001 nUSD, but its usage costs 1000"},
		{lease, "charged 1000", "charged 999", "don't buy"},
		{lease, "50000000 50000000", "40000000 40000000", "don't buy"},
		{lease, "paid 19600", "paid 19599", "for the supplier"},
		{lease, "fee-ppm 20000", "fee-ppm 10000", "with a fee of 200"},
		{lease, "base 3600 1000000", "base 7200 500000", "but host h signed 3600"},
		{lease, "lease L7", "lease L8", "not a record of this lease"},
		{lease, signed, "signed none", "without a record"},
		{lease, "cost 1000\n", "cost 1000\ncost 1\n", "want one line"},
		{lease, "charged 1000 USD", "charged 20000 JOULE", ""},
		{lease, "charged 1000 USD", "charged 20001 JOULE", "doesn't follow"},
		{statement, "", "", ""},
		{statement, "line customer/a USD -3 lease L1\n", "", "a line is missing"},
	} {
		_, err := testkit.Must(ParseDocument([]byte(strings.Replace(c.text, c.old, c.new, 1)))).Check()
		if (err == nil) != (c.want == "") || !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("%q as %q: got %v, want %q", c.old, c.new, err, c.want)
		}
	}
}

func TestDroppedStatement(t *testing.T) {
	statement := func(day, previous, balances string) Proven {
		return Proven{Document: testkit.Must(ParseDocument(fmt.Appendf(nil, "statement %s customer/a\nday %[1]s\ncustomer a\nprevious %s\nbalance customer/a USD %s\n", day, previous, balances)))}
	}
	first, second, third := statement("2026-11-01", "2026-10-31", "1 2"), statement("2026-11-05", "2026-11-01", "2 3"), statement("2026-11-09", "2026-11-05", "3 4")
	for want, documents := range map[string][]Proven{
		"<nil>":                               {third, first, second},
		"statement of 2026-11-05 was dropped": {first, third},
		"statement of 2026-11-01 was dropped": {second, third},
		"doesn't open with":                   {first, statement("2026-11-05", "2026-11-01", "9 9")},
		"is not one of customer/a in 2026-11": {statement("2026-12-01", "none", "0 0")},
	} {
		c, err := checkPeriod(Period{"2026-11", "customer/a"}, documents, nil)
		if !strings.Contains(fmt.Sprint(err), want) || err == nil && (c.Complete || c.Through != "2026-11-09") {
			t.Errorf("got %+v, %v, want %s", c, err, want)
		}
	}
}

func TestBadPolicies(t *testing.T) {
	good := string(vector("cluster.policy"))
	server := strings.SplitAfter(good, "\n")[1]
	for want, text := range map[string]string{
		"listed twice":      good + server,
		"member is listed":  good + "group again all w1 w1\n",
		"no `log` line":     "quorum none\n",
		"no quorum":         server,
		"line 1":            "log x\n",
		"at most 65536":     good + strings.Repeat("#", PolicyMax),
		"unknown keyword":   good + "servers 1\n",
		"unknown component": server + "group g 1 nobody\nquorum g\n",
	} {
		if _, err := ParsePolicy([]byte(text)); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func FuzzVerify(f *testing.F) {
	policy, known := clusterPolicy(), map[string]bool{}
	for _, name := range []string{"lease.receipt", "day.receipt", "forged-host.receipt"} {
		f.Add(vector(name))
		for _, it := range testkit.Must(parseFile(vector(name))).items {
			f.Add(it.Document)
			known[tlog.RecordHash(it.Document).String()] = true
		}
	}
	f.Add(vector("cluster.policy"))
	f.Fuzz(func(t *testing.T, text []byte) {
		_, _ = ParsePolicy(text)
		if d, err := ParseDocument(text); err == nil {
			_, _ = d.Check()
		} else if !errors.Is(err, ErrFormat) {
			t.Errorf("got %v, want ErrFormat", err)
		}
		if _, err := Verify(text, policy); err != nil {
			return
		}
		for _, it := range testkit.Must(parseFile(text)).items {
			if !known[tlog.RecordHash(it.Document).String()] {
				t.Errorf("a document that was never sealed passes: %s", it.Document)
			}
		}
	})
}
