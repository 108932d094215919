package cashiertorture

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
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
	first := w.statement(1, 0, bankLine{50, "for " + strings.ToLower(code[:7]) + " " + code[7:] + " 2026", ""}, bankLine{20, "hosting", ""}, bankLine{-3, "fee", ""}, bankLine{500, code, ""})
	w.cashier(0, first, "deposits: 2, payouts: 0, held: 1, other debits: 1")
	w.cashier(0, first, "deposits: 0", "imported before: 4")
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
		w.withdraw(usd, amount, "GB82 WEST 1234 5698 7654 32, Acme Ltd")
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
