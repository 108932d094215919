package bank

import (
	"fmt"
	"strings"
	"testing"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/cashier/internal/cashiertest"
)

const destination = "GB82WEST12345698765432, Acme Ltd, London, GB"

func tag(name string, content ...string) string {
	return "<" + name + ">" + strings.Join(content, "") + "</" + name + ">"
}

func amt(dollars int) string {
	side := "CRDT"
	if dollars < 0 {
		side = "DBIT"
	}
	return fmt.Sprintf(`<Amt Ccy="USD">%d</Amt>%s`, max(dollars, -dollars), tag("CdtDbtInd", side))
}

func inEuros(text string) string { return strings.ReplaceAll(text, "USD", "EUR") }

func bal(kind string, dollars int) string {
	return tag("Bal", tag("Tp", tag("CdOrPrtry", tag("Cd", kind))), amt(dollars), tag("Dt", tag("Dt", "2026-12-01")))
}

func ntry(ref string, dollars int, content ...string) string {
	return tag("Ntry", amt(dollars), tag("Sts", "BOOK"), tag("BookgDt", tag("Dt", "2026-12-01")), tag("AcctSvcrRef", ref), strings.Join(content, ""))
}

func detail(content ...string) string { return tag("NtryDtls", tag("TxDtls", content...)) }

func charge(dollars int) string { return tag("Chrgs", tag("Rcrd", amt(-dollars))) }

func stmt(content ...string) string {
	return tag("Stmt", tag("Acct", tag("Id", tag("Othr", tag("Id", "123")))), strings.Join(content, ""))
}

func document(statements ...string) string {
	return tag("Document", tag("BkToCstmrStmt", statements...))
}

func TestFormsOfStatements(t *testing.T) {
	credit := ntry("A", 10)
	whole := stmt(bal("OPBD", 5), bal("CLBD", 15), credit)
	for name, file := range map[string]string{
		"beside one in euros":      document(inEuros(whole), whole),
		"with euros in it":         document(stmt(inEuros(bal("OPBD", 1)), bal("OPBD", 5), bal("CLBD", 15), inEuros(bal("CLBD", 11)), inEuros(credit), credit)),
		"in an envelope":           tag("DataPDU", tag("Body", tag("AppHdr"), document(whole))),
		"after a header":           tag("AppHdr") + document(whole),
		"with a closing balance":   document(stmt(bal("OPAV", 99), bal("CLBD", 15), credit)),
		"with an opening balance":  document(stmt(bal("PRCD", 5), bal("OPBD", 5), credit)),
		"between interim balances": document(stmt(bal("ITBD", 5), bal("ITBD", 15), credit)),
	} {
		got, err := parse([]byte(file), "123")
		if err != nil || len(got) != 1 || got[0].Opening != 5e9 || got[0].Closing != 15e9 || len(got[0].lines) != 1 || got[0].lines[0].ref != "bank:2026-12-01:A" {
			t.Errorf("%s: got %+v, %v", name, got, err)
		}
	}
}

// teller is a cashier with a bank.
type teller struct {
	*cashiertest.Office
	bank *Provider
}

func newTeller(t *testing.T) teller {
	o := teller{cashiertest.New(t), &Provider{account: "123", outbox: t.TempDir()}}
	o.Start(t.TempDir(), o.bank)
	return o
}

// imports imports a statement without balances.
func (o teller) imports(want Imported, entries ...string) {
	o.Helper()
	if got, err := o.bank.Import(o.Context(), o.Desks[0], []byte(document(stmt(entries...)))); err != nil || got != want {
		o.Errorf("got %+v, %v, want %+v: %s", got, err, want, o.Status())
	}
}

func TestCredits(t *testing.T) {
	o, code := newTeller(t), Code("acme")
	text := tag("RmtInf", tag("Ustrd", code))
	good := []string{
		ntry("A", 1, detail(tag("AddtlTxInf", "Remittance Info: "+code))),
		ntry("B", 2, detail(tag("RmtInf", tag("Strd", tag("AddtlRmtInf", code))))),
		ntry("C", 4, detail(tag("RmtInf", tag("Ustrd", "wire"))), tag("AddtlNtryInf", code)),
		ntry("D", 8, detail(amt(10), charge(2), tag("Refs", tag("Prtry", tag("Ref", code))))),
		ntry("E", 16, detail(amt(11), charge(1), text), detail(amt(6), text)),
	}
	o.imports(Imported{Deposits: 6}, good...)
	o.imports(Imported{Known: 6}, good...)
	o.AwaitDollars("customer/acme", 31)
	o.WantReconciled()
	o.imports(Imported{Held: 5},
		ntry("F", 1000, detail(amt(100), text)),
		ntry("G", 1000, tag("NtryDtls", tag("Btch", tag("NbOfTxs", "3")), tag("TxDtls", text))),
		ntry("H", 30, detail(amt(10), text), detail(amt(10), text)),
		ntry("I", -30, detail(amt(-10)), detail(amt(-10))),
		ntry("J", 1, detail(tag("AddtlTxInf", "from a stranger"))))
	o.AwaitStatus("no customer's code (from a stranger)")
	o.AwaitDollars("customer/acme", 31)
}

func TestARecallThatIsRecordedByHand(t *testing.T) {
	o, text := newTeller(t), tag("RmtInf", tag("Ustrd", Code("acme")))
	o.imports(Imported{Deposits: 1, Held: 1}, ntry("A", 100, detail(text)), ntry("B", -60, detail(text, tag("RtrInf"))))
	if err := o.Withdraw(joulev1.Currency_CURRENCY_USD, 100, "cash"); !strings.Contains(fmt.Sprint(err), "bank:2026-12-01:B") {
		t.Errorf("a withdrawal of recalled money: got %v", err)
	}
	cashiertest.Must(o.Operator.ReversePayment(t.Context(), &joulev1.ReversePaymentRequest{Key: "k", Customer: "acme", AmountNusd: 60e9, Ref: "bank:2026-12-01:B", Why: "recalled",
		Deposits: []*joulev1.ReversedDeposit{{Ref: "bank:2026-12-01:A", AmountNusd: 100e9}}}))
	o.WantReconciled()
	o.AwaitStatus("")
}

func TestDebitsWithFees(t *testing.T) {
	o := newTeller(t)
	o.Deposit(joulev1.Currency_CURRENCY_USD, 1000)
	var labels []string
	for i := 1; i <= 6; i++ {
		if err := o.Withdraw(joulev1.Currency_CURRENCY_USD, 100, destination); err != nil {
			t.Fatal(err)
		}
		id := fmt.Sprint("withdrawal/", i)
		o.AwaitStatus(id + " sent")
		_ = o.Cashier.Store.Do(func(tx *cashier.Tx) { labels = append(labels, tag("Refs", tag("EndToEndId", tx.Item(id).Label()))) })
	}
	o.imports(Imported{Payouts: 4, Other: 1},
		ntry("A", -126, detail(labels[0], amt(-100), charge(26))),
		ntry("B", -126, tag("Chrgs", `<TtlChrgsAndTaxAmt Ccy="USD">26</TtlChrgsAndTaxAmt>`), detail(labels[1])),
		ntry("C", -210, charge(10), detail(labels[2], amt(-100)), detail(labels[3], amt(-100))))
	o.WantReconciled()
	o.imports(Imported{Held: 1}, ntry("D", -150, detail(labels[4], amt(-100)), detail(labels[5], amt(-100))))
	o.AwaitStatus("withdrawal/6 sent 100.00 USD held=true")
}
