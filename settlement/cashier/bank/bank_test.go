package bank

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"math/big"
	"reflect"
	"strings"
	"testing"
	"time"

	"golang.org/x/text/encoding/unicode"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

// sample has a batch in the forms of versions 02 and 08, two equal entries without a reference, a pending one and a reversal.
const sample = `<?xml version="1.0" encoding="UTF-8"?>
<Document xmlns="urn:iso:std:iso:20022:tech:xsd:camt.053.001.02"><BkToCstmrStmt><Stmt><Id>7</Id><Acct><Id><Othr><Id>123</Id></Othr></Id></Acct>
<Bal><Tp><CdOrPrtry><Cd>CLBD</Cd></CdOrPrtry></Tp><Amt Ccy="USD">25.</Amt><CdtDbtInd>CRDT</CdtDbtInd><Dt><Dt>2026-11-30</Dt></Dt></Bal>
<Bal><Tp><CdOrPrtry><Cd>PRCD</Cd></CdOrPrtry></Tp><Amt Ccy="USD">2</Amt><CdtDbtInd>DBIT</CdtDbtInd><Dt><Dt>2026-11-28</Dt></Dt></Bal>
<Ntry><Amt Ccy="USD">30.00</Amt><CdtDbtInd>CRDT</CdtDbtInd><Sts>BOOK</Sts><BookgDt><DtTm>2026-11-29T10:00:00Z</DtTm></BookgDt><AcctSvcrRef>B1</AcctSvcrRef><NtryDtls>
<TxDtls><AmtDtls><TxAmt><Amt Ccy="USD">10.00</Amt></TxAmt></AmtDtls><RltdPties><Dbtr><Nm>Café</Nm></Dbtr></RltdPties><RmtInf><Ustrd>a</Ustrd><Ustrd>b</Ustrd></RmtInf></TxDtls>
<TxDtls><Amt Ccy="USD">20.00</Amt><RltdPties><Dbtr><Pty><Nm>Acme</Nm></Pty></Dbtr></RltdPties><RmtInf><Strd><CdtrRefInf><Ref>RF1</Ref></CdtrRefInf></Strd></RmtInf></TxDtls></NtryDtls></Ntry>
<Ntry><Amt Ccy="USD">.5</Amt><CdtDbtInd>CRDT</CdtDbtInd><Sts> <Cd>BOOK</Cd> </Sts><AcctSvcrRef>NONREF</AcctSvcrRef><AddtlNtryInf>c</AddtlNtryInf></Ntry>
<Ntry><Amt Ccy="USD">0.50</Amt><CdtDbtInd>CRDT</CdtDbtInd><Sts>BOOK</Sts><AddtlNtryInf>c</AddtlNtryInf></Ntry>
<Ntry><Amt Ccy="USD">99</Amt><CdtDbtInd>CRDT</CdtDbtInd><Sts>PDNG</Sts></Ntry>
<Ntry><Amt Ccy="USD">4</Amt><CdtDbtInd>DBIT</CdtDbtInd><RvslInd>true</RvslInd><Sts>BOOK</Sts><AcctSvcrRef>B2</AcctSvcrRef></Ntry>
</Stmt></BkToCstmrStmt></Document>
`

// The references may never change: a line under a new one would be booked again.
func TestStatementAsPeopleSaveIt(t *testing.T) {
	want := []statement{{"7", "2026-11-30", -2e9, 25e9, []line{
		{ref: "bank:2026-11-29:B1", amount: 10e9, party: "Café", text: "a b"},
		{ref: "bank:2026-11-29:B1#2", amount: 20e9, party: "Acme", text: "RF1"},
		{ref: "bank:2026-11-30:ae9a3ca627a57cc8", unnamed: true, amount: 5e8, text: "c"},
		{ref: "bank:2026-11-30:ae9a3ca627a57cc8#2", unnamed: true, amount: 5e8, text: "c"},
		{ref: "bank:2026-11-30:B2", amount: -4e9, reversed: true},
	}}}
	utf16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(strings.Replace(sample, "UTF-8", "UTF-16", 1))
	for i, file := range []string{sample, "\ufeff" + strings.ReplaceAll(sample, "\n", "\r\n"), utf16, strings.NewReplacer("UTF-8", "ISO-8859-1", "é", "\xe9").Replace(sample)} {
		if got, err := parse([]byte(file), "123"); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("form %d: got %+v, %v", i, got, err)
		}
	}
	got, err := parse([]byte(strings.Replace(sample, "20.00", "21.00", 1)), "123")
	if err != nil || got[0].lines[0] != (line{ref: "bank:2026-11-29:B1", amount: 30e9, lumped: true}) {
		t.Errorf("a batch that doesn't add up: got %+v, %v", got, err)
	}
}

func TestBadStatements(t *testing.T) {
	for _, tt := range []struct{ old, with, says string }{
		{"USD", "EUR", `want USD, got "EUR"`}, {">123<", ">124<", `want 123, got "124"`}, {"30.00", "31.00", "don't lead from"},
		{"30.00", "-30", "entry 1: Amt"}, {"30.00", "99999999999999", "entry 1: Amt"}, {"DBIT", "DEBIT", "CdtDbtInd"}, {"PRCD", "CLAV", "opening"},
		{"</Document>", "", "EOF"}, {"</Document>", "</Document>" + sample, "follows"}, {"BkToCstmrStmt", "BkToCstmrAcctRpt", "with a statement"},
		{"<?xml", "PK\x03\x04", "ZIP"}, {"Acme", "&name;", "entity"}, {"Acme", strings.Repeat("<a>", 100), "nested"},
	} {
		if _, err := parse([]byte(strings.ReplaceAll(sample, tt.old, tt.with)), "123"); err == nil || !strings.Contains(err.Error(), tt.says) {
			t.Errorf("%.30q: got %v, want %q", tt.with, err, tt.says)
		}
	}
}

func FuzzParse(f *testing.F) {
	for i := 0; i < len(sample); i += 13 {
		f.Add(sample[:i] + sample[i+1:])
	}
	f.Fuzz(func(t *testing.T, file string) {
		list, _ := parse([]byte(file), "123")
		for _, s := range list {
			refs := map[string]bool{}
			for _, l := range s.lines {
				s.Opening, refs[l.ref] = s.Opening+l.amount, true
			}
			if s.Opening != s.Closing || len(refs) != len(s.lines) {
				t.Errorf("got %+v", s)
			}
		}
	})
}

func TestCodesAreCreditorReferences(t *testing.T) {
	if got := Code("acme"); got != "RF81834396474830" {
		t.Errorf("got %s: customers' standing orders have the old code", got)
	}
	for i := range 500 {
		code := Code(fmt.Sprint(i))
		if n, _ := new(big.Int).SetString(code[4:]+"2715"+code[2:4], 10); codeForm.FindString(code) != code || n.Mod(n, big.NewInt(97)).Int64() != 1 {
			t.Errorf("got %s", code)
		}
	}
}

func TestPain(t *testing.T) {
	var payouts []*cashier.Item
	for i, to := range []string{"IBAN: gb82 west 1234 5698 7654 32", "GB82WEST12345698765432, BIC NWBKGB2L, A & B</Nm>, Inc, London, GB"} {
		payouts = append(payouts, &cashier.Item{Payment: cashier.Payment{Account: "customer/acme", Amount: 1050 * cashier.Cent}, Withdrawal: uint32(i + 1), To: to})
	}
	text, err := (&Provider{holder: "Example", account: "123", bic: "COBADEFF"}).pain("id", time.Now(), payouts)
	var got painDocument
	if err != nil || xml.Unmarshal(text, &got) != nil {
		t.Fatalf("%v: %s", err, text)
	}
	want := []painTransfer{
		{"JOULE-1-0", xmlAmount{"10.50", "USD"}, nil, "acme", nil, "GB82WEST12345698765432", "Payout JOULE-1-0"},
		{"JOULE-2-0", xmlAmount{"10.50", "USD"}, new("NWBKGB2L"), "A & B</Nm>, Inc", &painAddress{"London", "GB"}, "GB82WEST12345698765432", "Payout JOULE-2-0"},
	}
	if got.Header.Sum != "21.00" || got.Header.Count != 2 || !reflect.DeepEqual(got.Batch.Transfers, want) {
		t.Errorf("got %s", text)
	}
}

func TestDestinationsAsPeopleWriteThem(t *testing.T) {
	for rest, want := range map[string]string{
		", SWIFT NWBKGB2L, Acme Ltd": "NWBKGB2L Acme Ltd", " bic:nwbkgb2l Acme Ltd": "NWBKGB2L Acme Ltd", "; Swift/BIC: NWBKGB2LXXX; Acme Ltd": "NWBKGB2LXXX Acme Ltd",
		", Swift Holdings": " Swift Holdings", ", Bic Holdings, Inc": " Bic Holdings, Inc",
	} {
		got := transferOf(&cashier.Item{To: "GB82WEST12345698765432" + rest})
		if bic := *cmp.Or(got.BIC, new("")); bic+" "+got.Name != want {
			t.Errorf("%q: got %q and %q, want %q", rest, bic, got.Name, want)
		}
	}
}

func TestPayoutsThatAreHeld(t *testing.T) {
	p := New(&Config{}, new(cashier.Settings))
	for amount, says := range map[int64]string{100 * cashier.Cent: "<nil>", 99 * cashier.Cent: "below min_payout", 100*cashier.Cent + 1: "`joule withdraw claim 7`"} {
		if err := p.Check(&cashier.Item{Payment: cashier.Payment{Currency: money.USD, Amount: amount}, Withdrawal: 7}); !strings.Contains(fmt.Sprint(err), says) {
			t.Errorf("%d: got %v, want %s", amount, err, says)
		}
	}
}
