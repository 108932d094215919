package cashiertorture

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/joulecloud/joule/settlement/cashier/bank"
)

const iban = "DE89370400440532013000"

type bankLine struct {
	dollars        int
	text, endToEnd string
}

// statement writes the statement of a day in November, and returns the command that imports it.
func (w *world) statement(day, opening int, lines ...bankLine) string {
	amount := func(n int) string {
		return fmt.Sprintf(`<Amt Ccy="USD">%d.00</Amt><CdtDbtInd>%s</CdtDbtInd>`, max(n, -n), map[bool]string{true: "DBIT", false: "CRDT"}[n < 0])
	}
	balance := func(kind string, n int) string {
		return fmt.Sprintf(`<Bal><Tp><CdOrPrtry><Cd>%s</Cd></CdOrPrtry></Tp>%s<Dt><Dt>2026-11-%02d</Dt></Dt></Bal>`, kind, amount(n), day)
	}
	closing, entries := opening, ""
	for i, l := range lines {
		closing += l.dollars
		entries += fmt.Sprintf(`<Ntry>%s<Sts><Cd>BOOK</Cd></Sts><AcctSvcrRef>%d</AcctSvcrRef><NtryDtls><TxDtls><Refs><EndToEndId>%s</EndToEndId></Refs>`+
			`<RmtInf><Ustrd>%s</Ustrd></RmtInf></TxDtls></NtryDtls></Ntry>`, amount(l.dollars), i, l.endToEnd, l.text)
	}
	return "import " + w.write("statement.xml", fmt.Sprintf(`<Document><BkToCstmrStmt><Stmt><Id>%d</Id><Acct><Id><IBAN>%s</IBAN></Id></Acct>%s</Stmt></BkToCstmrStmt></Document>`,
		day, iban, balance("OPBD", opening)+balance("CLBD", closing)+entries))
}

func (w *world) bankConfig() string {
	check(os.Mkdir(w.path("outbox"), 0o700))
	return fmt.Sprintf("bank {\nholder = \"Example Cloud\"\naccount = %q\nbic = \"COBADEFF\"\noutbox = \"outbox\"\nevery = \"1ms\"\n}\n", iban)
}

func TestBankTransfers(t *testing.T) {
	w := newWorld(t)
	w.tighten()
	w.runCashier(w.bankConfig())
	_, page := w.fetch(http.MethodGet, strings.TrimSpace(w.as("ann", 0, "pay acme")), nil, nil)
	code := regexp.MustCompile(`RF\d+`).FindString(page)
	if _, page := w.fetch(http.MethodGet, "https://"+w.pageAddr+"/pay?customer=Acme", nil, nil); strings.Contains(page, iban) || !strings.Contains(page, "No customer") {
		t.Errorf("a mistyped customer is told where to send money:\n%s", page)
	}
	first := w.statement(1, 0, bankLine{50, "for " + strings.ToLower(code[:7]) + " " + code[7:] + " 2026", ""}, bankLine{20, "hosting", ""}, bankLine{-3, "fee", ""}, bankLine{500, code, ""})
	w.cashier(0, first, "deposits: 2, payouts: 0, held: 1, other debits: 1")
	w.cashier(0, first, "deposits: 0", "imported before: 4")
	w.cashier(0, first+" statement.xml", "imported before: 8")
	w.cashier(2, first+" cashier.hcl", "cashier.hcl: want camt.053")
	w.cashier(2, w.statement(1, 0, bankLine{51, code, ""}), "was 50.00 USD in an earlier statement")
	w.cashier(2, "import cashier.hcl", "want camt.053")
	t.Log("\n" + w.cashier(0, "status", "no customer's code", "hosting", "waits for approval"))
	w.awaitBalance("customer/acme", usd, 50*unit)

	const unmatched = "assign bank:2026-11-01:1 "
	w.cashier(2, unmatched+"supplier/lab", "want customer/NAME")
	w.cashier(5, unmatched+"customer/acne", "not found")
	w.cashier(0, unmatched+"customer/acme", "booked")
	w.cashier(2, unmatched+"customer/acme", "doesn't wait")
	w.approve("ann")
	w.approve("bob")
	w.awaitBalance("customer/acme", usd, 570*unit)

	w.cashier(0, w.statement(3, 577))
	w.cashier(1, "compare", "by 10.00 USD", "between 2026-11-01 and 2026-11-03")
	w.cashier(0, w.statement(2, 567, bankLine{10, "", code}))
	w.cashier(0, "compare", "580.00 USD  580.00 USD")
	w.until("nothing is open", func() bool { return len(w.status().Items) == 0 })
}

func TestBankPayouts(t *testing.T) {
	w := newWorld(t)
	w.as("ann", 0, "deposit acme 100 --ref cash")
	for _, amount := range []int64{10 * unit, 20 * unit, 30 * unit, 1} {
		w.withdraw(usd, amount, "GB82 WEST 1234 5698 7654 32, Acme Ltd, London, GB")
	}
	w.tighten()
	config := w.bankConfig()
	w.write("outbox/.draft-unknown", "<EndToEndId>never stored<") // as a kill before the store's write leaves it
	w.arm(true)
	w.runCashier(config)
	files := func() []string { return must(filepath.Glob(w.path("outbox/*"))) }
	published := func() bool { all := files(); return len(all) == 1 && strings.HasSuffix(all[0], ".xml") }
	w.until("the file is there", published)
	w.arm(false)
	file := files()[0]
	w.kill(func() { // as a kill after the store's write leaves it
		check(os.Rename(file, w.path("outbox/.draft-"+strings.TrimSuffix(filepath.Base(file), ".xml"))))
	})
	w.until("the file is there", published)
	labels := regexp.MustCompile(`<EndToEndId>(.*)<`).FindAllStringSubmatch(string(must(os.ReadFile(file))), -1)
	if check(os.Remove(file)); len(labels) != 3 || w.openWithdrawals() != 4 {
		t.Fatalf("the file pays %q, and %d withdrawals are open", labels, w.openWithdrawals())
	}
	w.kill()
	w.cashier(0, "fail --why dust --yes "+w.noted("whole cents"))
	w.cashier(0, "fail withdrawal/3 --why rejected --yes", "booked")
	w.cashier(0, w.statement(1, 100, bankLine{-10, "", labels[0][1]}, bankLine{-20, "Payout " + labels[1][1], ""}), "payouts: 2")
	w.cashier(0, "compare", "-30.00 USD  -30.00 USD")
	w.cashier(0, w.statement(2, 70, bankLine{-10, "", labels[0][1]}, bankLine{20, "", labels[1][1]}), "held: 2")
	w.noted("a debit for withdrawal/1, which is 10.00 USD and booked")
	w.cashier(0, "assign "+w.noted("withdrawal/2 of customer/acme has come back")+" customer/acme")
	if w.awaitBalance("customer/acme", usd, 90*unit); len(files())+w.openWithdrawals() > 0 {
		t.Errorf("left: %q and %d withdrawals", files(), w.openWithdrawals())
	}
	w.audit()
}

// bankFile waits for the one file in the outbox, and returns it with its payouts' labels.
func (w *world) bankFile() (path string, labels []string) {
	var files []string
	w.until("the file is there", func() bool { files = must(filepath.Glob(w.path("outbox/*.xml"))); return len(files) == 1 })
	for _, m := range regexp.MustCompile(`<EndToEndId>(.*)<`).FindAllStringSubmatch(string(must(os.ReadFile(files[0]))), -1) {
		labels = append(labels, m[1])
	}
	return files[0], labels
}

// bankWorld has 1,000 USD of acme, and withdrawals from them.
func bankWorld(t *testing.T, dollars ...int64) *world {
	w := newWorld(t)
	w.as("ann", 0, "deposit acme 1000 --ref cash")
	for _, n := range dollars {
		w.withdraw(usd, n*unit, iban+", Acme GmbH, Berlin, DE")
	}
	return w
}

func TestBankDebitOverrulesRetryAndFail(t *testing.T) {
	w := bankWorld(t, 10, 20, 500)
	w.runCashier(w.bankConfig())
	_, labels := w.bankFile()
	w.tighten()
	w.reconfigure(`"1ms"`, `"1h"`)
	w.loseStore()
	w.noted("isn't in its store")
	w.cashier(0, "retry withdrawal/1 --yes", "claimed")
	w.cashier(0, "retry withdrawal/2 --yes", "claimed")
	w.cashier(0, "fail withdrawal/3 --why rejected --yes", "waits for approval")
	w.cashier(0, w.statement(1, 1000, bankLine{-10, "", labels[0]}, bankLine{-21, "", labels[1]}, bankLine{-500, "", labels[2]}), "payouts: 2, held: 1")
	if id := w.noted("has debited 21.00 USD"); id != "withdrawal/2" || w.openWithdrawals() != 1 {
		t.Errorf("%s is held, and %d withdrawals are open", id, w.openWithdrawals())
	}
	w.awaitBalance("customer/acme", usd, 470*unit)
}

func TestBankDraftCannotBeFailed(t *testing.T) {
	w := bankWorld(t, 10)
	w.runCashier(w.bankConfig())
	file, _ := w.bankFile()
	w.kill(func() {
		check(os.Rename(file, w.path("outbox/.draft-"+strings.TrimSuffix(filepath.Base(file), ".xml"))))
		check(os.Mkdir(file, 0o700))
	})
	w.awaitTrouble("rename")
	w.cashier(2, "fail withdrawal/1 --why stuck --yes", "can still go through")
	check(os.Remove(file))
	w.bankFile()
	w.cashier(0, "fail withdrawal/1 --why rejected --yes", "booked")
}

func TestBankPayoutsAreClaimedAgainAfterRestore(t *testing.T) {
	w := bankWorld(t, 10, 20, 500)
	w.restart("cp -a server backup")
	w.runCashier(w.bankConfig())
	file, labels := w.bankFile()
	w.cashier(0, w.statement(1, 1000, bankLine{-20, "", labels[1]}), "payouts: 1")
	w.kill(func() {
		w.restart("rm -r server && mv backup server")
		w.tighten()
	})
	w.has(w.noted("its owner can cancel it"), "withdrawal/3")
	w.approve("ann")
	w.approve("bob")
	w.until("the hold is over", func() bool { return !strings.Contains(fmt.Sprint(w.status().Items), "can cancel") })
	for _, id := range []string{"1", "3"} {
		w.as("ann", 4, "withdraw fail "+id+" --why slow --yes", "paid automatically")
	}
	if again, _ := w.bankFile(); again != file || w.openWithdrawals() != 2 {
		t.Errorf("the outbox has %s, and %d withdrawals are open", again, w.openWithdrawals())
	}
}

func TestBankTransfersThatAreEqual(t *testing.T) {
	w := newWorld(t)
	w.runCashier(w.bankConfig())
	load := func(says string, day, opening int, lines ...bankLine) {
		t.Helper()
		command := w.statement(day, opening, lines...)
		w.write("statement.xml", regexp.MustCompile(`<AcctSvcrRef>\d+`).ReplaceAllString(w.read("statement.xml"), "<AcctSvcrRef>NONREF"))
		w.cashier(0, command, says)
	}
	credit, fee := bankLine{50, bank.Code("acme"), ""}, bankLine{-3, "fee", ""}
	load("deposits: 1", 1, 0, credit, fee)
	load("held: 1", 1, 47, credit)
	w.cashier(0, "assign "+w.noted("a second transfer")+" customer/acme")
	load("imported before: 2", 1, 0, credit, fee)
	load("imported before: 1", 1, 47, credit)
	load("imported before: 3", 1, 0, fee, credit, credit)

	// The last page comes first, then the whole day, then the other pages.
	load("deposits: 1", 2, 197, credit)
	load("deposits: 2", 2, 97, credit, credit, credit)
	load("imported before: 1", 2, 147, credit)
	load("imported before: 1", 2, 97, credit)
	w.cashier(0, "compare", "250.00 USD  250.00 USD")
}
