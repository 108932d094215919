package main

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"flag"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf16"

	"filippo.io/torchwood"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"github.com/joulecloud/joule/internal/receipt"
	"github.com/joulecloud/joule/internal/testkit"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/tools/sampledata"
)

var keepReceipts = flag.String("keep-receipts", "", "a directory for the files of TestReceipts, as a release's test vectors")

// Six weeks of history on one server are restored into three servers, with the
// stock witness. Then its leader lies, and at last its operator does.
func TestReceipts(t *testing.T) {
	if testing.Short() {
		t.Skip("starts servers")
	}
	r := newRig(t)
	for range sampledata.Hosts {
		r.hostKeys = append(r.hostKeys, ed25519.NewKeyFromSeed(slices.Repeat([]byte{byte(len(r.hostKeys))}, ed25519.SeedSize)))
	}
	r.ok(sampledata.WriteDays(t.Context(), 42, r.cfgs[0].DataDir, "s1", r.hostKeys))
	r.start(0)
	r.grant("ann", ledger.RoleCustomer, "acme")
	r.grant("olga", ledger.RoleCustomer, "orbit")
	r.grant("hal", ledger.RoleSupplier, "home-lab")

	r.historyHasReceipts()
	r.forgottenLeaseKeepsItsReceipt()
	r.restoreBeginsNewLog()
	lease := r.threeServersSign()
	r.leaderLies(lease)
	r.operatorShowsTwoHistories()

	r.stopAll()
	r.prints("auditor", 0, "verify lease.receipt --policy cluster.policy",
		`^L\d+: 900 ms on rack-1, signed by that host; 0.00016275 USD, recomputed; in the log at \d+, signed by 3 of 3 servers and 1 witness\n.*doesn't prove that the work`)
	r.prints("ann", 0, "verify before-restore.receipt lease.receipt", "L1: .*1 of 1 server and 1 witness.*3 of 3 servers")
	r.prints("olga", 1, "verify one-server.receipt", "1 of the policy's 3 servers signed")
	r.filesAsPeoplePassThemOn()
	r.prints("auditor", 1, "audit data/s2 --receipt first-history.receipt", "seals .* they are two histories|seals .* gives only")
}

func finishedDay() string { return time.Now().UTC().AddDate(0, 0, -2).Format(time.DateOnly) }

// A server that gets receipts by an upgrade seals its whole history, without any configuration.
func (r *rig) historyHasReceipts() {
	policy := r.printsSoon("operator", 0, "receipt --policy", `log joule/\w+\+\S+ # s1\nwitness w1 witness.example`)
	r.login("ann", "logged in")
	r.login("hal", "logged in")
	if _, err := os.Stat(r.path("home-ann/.config/joule/contexts/default/receipts/cluster.policy")); err != nil {
		r.Errorf("the login has pinned nothing: %v", err)
	}
	r.printsSoon("ann", 7, "receipt L1", "0 of the policy's witnesses cosigned")
	r.introduceLog(policy)
	r.save("before-restore.policy", policy)
	r.save("before-restore.receipt", r.printsSoon("ann", 0, "receipt l1", "^joule receipt v1\n\nlease L1\n"))

	lastMonth := time.Now().UTC().AddDate(0, 0, -time.Now().UTC().Day()).Format("2006-01")
	month := r.printsSoon("ann", 0, "receipt --month "+lastMonth, "^joule receipt v1\nperiod ")
	if strings.Contains(month, "orbit") {
		r.Error("acme's month names another customer")
	}
	r.ok(os.WriteFile(r.path("month"), []byte(month), 0o600))
	r.prints("ann", 0, "verify month", "of customer/acme is complete: its daily statements show that nothing is missing")
	r.printsSoon("hal", 0, "receipt payout/1", "\nsupplier home-lab\namount 1500000000000 JOULE\n")

	r.prints("ann", 3, "receipt L5", "lease L5 not found") // it is orbit's
	r.prints("ann", 3, "receipt payout/1", "not found")
	r.prints("ann", 4, "receipt --month 2026-11 --customer orbit", "is not yours")
	r.prints("ann", 2, "receipt --month 2026-11 --supplier home-lab", "want only one")
	r.prints("ann", 2, "receipt --month november", "--month: must be a month such as 2026-11")
	r.prints("ann", 2, "receipt", "give exactly one")
	r.prints("ann", 5, fmt.Sprint("receipt L", r.openLease("acme")), "is still open")
	r.printsSoon("ann", 0, "bill", `server's check: charged.*\nproof: \d+ of \d+ leases checked here against signed receipts\n`)
}

// L1 is acme's and L5 is orbit's. They stay forgotten for the rest of the test.
func (r *rig) forgottenLeaseKeepsItsReceipt() {
	before, _, _ := strings.Cut(r.printsSoon("ann", 0, "receipt L1", "lease L1\n"), "\npaid ")
	r.eventually("the ledger forgets L5", func() error {
		r.write(&ledger.Forget{})
		var forgotten bool
		r.ok(r.leader.Load().ReadHere(func(l *ledger.Ledger) { forgotten = l.Forgotten(1) && l.Forgotten(5) }))
		if !forgotten {
			return errors.New("it is kept")
		}
		return nil
	})
	r.printsSoon("ann", 0, "receipt L1", "^"+regexp.QuoteMeta(before))
	r.prints("ann", 3, "receipt L5", "lease L5 not found")
}

func (r *rig) restoreBeginsNewLog() {
	r.prints("operator", 0, "operator snapshot save backup", "")
	r.printsSoon("ann", 0, "receipt "+r.runLease("acme", r.hostKeys[0]), "")
	r.save("lost.receipt", r.printsSoon("ann", 0, "receipt "+r.runLease("acme", r.hostKeys[0]), ""))
	r.stopAll()
	policies := testkit.Must(os.ReadFile(r.path("data/s1/receipts-policies.json")))
	r.ok(os.RemoveAll(r.path("data")))
	r.ok(os.MkdirAll(r.path("data/s2"), 0o700))
	r.ok(os.WriteFile(r.path("data/s2/restored-receipts-policies.json"), policies, 0o600)) // the first server learns them from the second
	for i := range r.cfgs {
		r.cfgs[i].Witnesses[0].LogKeyFile = r.path("log.key")
		r.cfgs[i].BootstrapExpect, r.cfgs[i].RetryJoin = 3, []string{r.cfgs[0].RaftAddr, r.cfgs[1].RaftAddr, r.cfgs[2].RaftAddr}
	}
	r.start(0, 1, 2)
	r.prints("operator", 0, "operator snapshot restore backup --yes", "")
	r.introduceLog(r.printsSoon("operator", 0, "receipt --policy", "# s1\n.*# s2\n.*# s3\n"))
	r.printsSoon("ann", 1, "receipt L1", `new log of receipts: it was restored at .* joule/\w+ continues joule/\w+; it has only the first \d+ of the \d+ seals`)
	r.prints("ann", 0, "bill", "proof: none: the cluster has a new log")
	r.login("ann", "replaces the pinned keys")
	r.login("olga", "also pins the cluster's former keys")
	r.prints("olga", 0, "verify before-restore.receipt lost.receipt", `of the cluster at http\S+, by the keys that login default has pinned; they were replaced at`)
	r.login("hal", "replaces the pinned keys")
	r.printsSoon("hal", 0, "receipt payout/1", "— witness.example")                // the witness has cosigned the new log
	r.ok(os.RemoveAll(r.path("home-hal/.config/joule/contexts/default/receipts"))) // as if the server had been busy at the login
	r.prints("hal", 0, "receipt payout/1", "also pins the cluster's former keys")
	r.prints("hal", 0, "verify before-restore.receipt", "they were replaced at")
	r.printsSoon("ann", 0, "receipt L1", "lease L1\n")
}

func (r *rig) threeServersSign() (lease string) {
	r.save("cluster.policy", r.printsSoon("ann", 0, "receipt --policy", "# s1\n.*# s2\n.*# s3\n"))
	lease = r.runLease("acme", r.hostKeys[0])
	text := r.printsSoon("ann", 0, "receipt "+lease, `(— joule/.*){3}— witness.example`)
	if len(text) >= 4000 {
		r.Errorf("a receipt has %d bytes", len(text))
	}
	r.save("lease.receipt", text)
	r.save("day.receipt", r.printsSoon("ann", 0, "receipt --day "+finishedDay(), "\nstatement "))
	return lease
}

var chargedLine = regexp.MustCompile(`\ncharged (\d+)`)

func (r *rig) leaderLies(lease string) {
	lie := func(change func(*joulev1.Receipts)) { r.lieInReceipts.Store(&change) }

	lie(func(a *joulev1.Receipts) { a.Items[0] = chargedLine.ReplaceAllString(a.Items[0], "\ncharged 1${1}") })
	r.save("changed-amount.receipt", r.prints("ann", 1, "receipt "+lease, "is not the document that the servers sealed"))

	lie(func(a *joulev1.Receipts) {
		a.Items[0], a.Log = r.sealAlone(chargedLine.ReplaceAllString(a.Items[0], "\ncharged 1${1}"), a.Log)
		r.save("one-server.receipt", string(receipt.Assemble(nil, a.Items, a.Log.Checkpoint)))
	})
	r.prints("ann", 1, "receipt "+lease, "1 of the policy's 3 servers signed the checkpoint")

	lie(func(a *joulev1.Receipts) { a.Items = a.Items[1:] })
	r.save("dropped-lease.receipt", r.prints("ann", 1, "receipt --day "+finishedDay(), `lease L\d+ was dropped: the statement of .* lists it`))
	r.prints("ann", 1, "receipt L1 "+lease, "lease L1 was dropped")
	r.lieInReceipts.Store(nil)

	overcharge := func(b *joulev1.GetBillResponse) { b.Leases[0].ChargedNusd++ }
	r.lieInBill.Store(&overcharge)
	r.prints("ann", 1, "bill", "proof: FAILED: it shows a charge of .* for lease L1, but the servers sealed")
	r.lieInBill.Store(nil)
	r.prints("auditor", 0, "audit data/s3 --receipt lease.receipt", `receipts +\d+ seals of log joule/.*every check passed`)

	// Only the API checks hosts' signatures, so the other servers apply and seal this.
	forged := r.runLease("acme", r.hostKeys[1])
	r.save("forged-host.receipt", r.printsSoon("ann", 1, "receipt "+forged, "the signature over its usage is forged: the key of host rack-1 didn't make it"))
	r.prints("auditor", 1, "audit data/s1", "is not signed by the key of host")
}

// sealAlone puts a document into a log of its own, which the first server signs with its real key. It
// also offers a policy and a list of keys with that server alone.
func (r *rig) sealAlone(item string, state *joulev1.LogState) (string, *joulev1.LogState) {
	document, _, _ := strings.Cut(item, "\n\n")
	forged := receipt.Item{Document: []byte(document + "\n")}
	forged.Seal = (&receipt.Seal{Time: "now", Documents: tlog.Tree{N: 1, Hash: tlog.RecordHash(forged.Document)}}).Text()
	origin, _, _ := strings.Cut(state.Checkpoint, "\n")
	block, _ := pem.Decode(testkit.Must(os.ReadFile(r.path("data/s1/receipts.key"))))
	key := testkit.Must(x509.ParsePKCS8PrivateKey(block.Bytes)).(ed25519.PrivateKey)
	vkey := testkit.Must(note.NewEd25519VerifierKey(origin, key.Public().(ed25519.PublicKey)))
	sign := func(text string) string {
		return string(testkit.Must(note.Sign(&note.Note{Text: text}, noteSigner{testkit.Must(note.NewVerifier(vkey)), key})))
	}
	head := torchwood.Checkpoint{Origin: origin, Tree: tlog.Tree{N: 1, Hash: tlog.RecordHash(forged.Seal)}}
	return string(forged.Text()), &joulev1.LogState{Checkpoint: sign(head.String()), Policy: "log " + vkey + "\nquorum none\n", Keys: sign(receipt.KeysHeader + "log " + vkey + "\n")}
}

type noteSigner struct {
	note.Verifier
	key ed25519.PrivateKey
}

func (s noteSigner) Sign(text []byte) ([]byte, error) { return ed25519.Sign(s.key, text), nil }

// The operator has every server's key. It shows acme one history, and orbit another from a copy of all disks.
func (r *rig) operatorShowsTwoHistories() {
	r.stopAll()
	r.ok(os.CopyFS(r.path("copy"), os.DirFS(r.path("data"))))
	r.start(0, 1, 2)
	r.save("first-history.receipt", r.printsSoon("ann", 0, "receipt "+r.runLease("acme", r.hostKeys[0]), "— witness.example"))
	r.stopAll()
	r.ok(os.RemoveAll(r.path("data")))
	r.ok(os.Rename(r.path("copy"), r.path("data")))
	r.start(0, 1, 2)
	r.printsSoon("olga", 7, "receipt "+r.runLease("orbit", r.hostKeys[0]), "0 of the policy's witnesses cosigned .* has seen another history")
	r.printsSoon("ann", 1, "receipt L1", "the cluster shows two histories: .* both checkpoints are in")
	r.login("ann", "WARNING: the cluster shows two histories")
}

func (r *rig) filesAsPeoplePassThemOn() {
	text := string(testkit.Must(os.ReadFile(r.path("lease.receipt"))))
	wide := []byte{0xff, 0xfe} // as PowerShell's > writes it
	for _, unit := range utf16.Encode([]rune(strings.ReplaceAll(text, "\n", "\r\n"))) {
		wide = append(wide, byte(unit), byte(unit>>8))
	}
	for _, c := range []struct {
		text string
		exit int
		want string
	}{
		{string(wide), 0, "signed by 3 of 3"},
		{"\ufeff\n" + text + "\n\n", 0, "signed by 3 of 3"},
		{strings.TrimSpace(text), 0, "signed by 3 of 3"},
		{text + text, 0, "signed by 3 of 3.*customer acme, job job.*log joule/.*signed by 3 of 3"},
		{regexp.MustCompile(`(.{72})(.)`).ReplaceAllString(text, "$1\n$2"), 0, "signed by 3 of 3"},
		{text + strings.Replace(text, "\ncharged ", "\ncharged 1", 1), 1, "part 2: .* is not the document that the servers sealed"},
		{text + "\n-- \nAccounts payable\n", 2, "after its signatures, such as a mail's footer"},
		{text + "Regards\n", 2, `"Regards" after its signatures`},
		{text + "\n\nThis message is confidential.\n\nSent from a phone\n", 2, "after its signatures"},
		{text[:len(text)/2], 2, "cut short"},
		{"", 2, "the file is empty"},
		{"%PDF-1.7\n", 2, `it begins with "%PDF-1.7"`},
		{strings.Replace(text, "v1", "v2", 1), 2, "upgrade joule"},
	} {
		r.ok(os.WriteFile(r.path("passed"), []byte(c.text), 0o600))
		r.prints("auditor", c.exit, "verify passed --policy cluster.policy", c.want)
	}
	r.ok(os.Truncate(r.path("passed"), receipt.FileMax+1))
	r.prints("auditor", 2, "verify passed --policy cluster.policy", "more than 512 MiB")
	r.prints("auditor", 1, "verify before-restore.receipt --policy cluster.policy", "the policy has no key of log")
	r.prints("auditor", 2, "verify lease.receipt", "--policy: missing")
	r.prints("auditor", 2, "verify lease.receipt --policy lease.receipt", "policy: line 1")
}
