package bank

import (
	"cmp"
	"encoding/xml"
	"fmt"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/payee"
)

// The parts of pain.001.001.09 that the cashier fills, in the schema's order.
type (
	painDocument struct {
		XMLName xml.Name   `xml:"urn:iso:std:iso:20022:tech:xsd:pain.001.001.09 Document"`
		Header  painHeader `xml:"CstmrCdtTrfInitn>GrpHdr"`
		Batch   painBatch  `xml:"CstmrCdtTrfInitn>PmtInf"`
	}
	painHeader struct {
		ID      string `xml:"MsgId"`
		Created string `xml:"CreDtTm"`
		Count   int    `xml:"NbOfTxs"`
		Sum     string `xml:"CtrlSum"`
		Sender  string `xml:"InitgPty>Nm"`
	}
	painBatch struct {
		ID        string         `xml:"PmtInfId"`
		Method    string         `xml:"PmtMtd"`
		AsOneLine bool           `xml:"BtchBookg"`
		Count     int            `xml:"NbOfTxs"`
		Sum       string         `xml:"CtrlSum"`
		Day       string         `xml:"ReqdExctnDt>Dt"`
		Holder    string         `xml:"Dbtr>Nm"`
		IBAN      *string        `xml:"DbtrAcct>Id>IBAN"`
		Number    *string        `xml:"DbtrAcct>Id>Othr>Id"`
		BIC       string         `xml:"DbtrAgt>FinInstnId>BICFI"`
		Charges   string         `xml:"ChrgBr"`
		Transfers []painTransfer `xml:"CdtTrfTxInf"`
	}
	painTransfer struct {
		EndToEnd string       `xml:"PmtId>EndToEndId"`
		Amount   xmlAmount    `xml:"Amt>InstdAmt"`
		BIC      *string      `xml:"CdtrAgt>FinInstnId>BICFI"`
		Name     string       `xml:"Cdtr>Nm"`
		Address  *painAddress `xml:"Cdtr>PstlAdr"`
		IBAN     string       `xml:"CdtrAcct>Id>IBAN"`
		Text     string       `xml:"RmtInf>Ustrd"`
	}
	painAddress struct {
		Town    string `xml:"TwnNm"`
		Country string `xml:"Ctry"`
	}
)

func (p *Provider) pain(id string, now time.Time, payouts []*cashier.Item) ([]byte, error) {
	b := painBatch{ID: id, Method: "TRF", Count: len(payouts), Day: now.Format(time.DateOnly), Holder: p.holder, Number: &p.account, BIC: p.bic, Charges: "SHAR"}
	if iban, _ := payee.CutIBAN(p.account); iban != "" {
		b.IBAN, b.Number = &iban, nil
	}
	var sum int64
	for _, it := range payouts {
		b.Transfers, sum = append(b.Transfers, transferOf(it)), sum+it.Amount
	}
	b.Sum = money.Number(money.USD, sum)
	text, err := xml.MarshalIndent(painDocument{Header: painHeader{id, now.Format(time.RFC3339), b.Count, b.Sum, p.holder}, Batch: b}, "", "  ")
	return fmt.Appendf(nil, "%s%s\n", xml.Header, text), err
}

// afterIBAN matches the rest of a destination, as in "BIC COBADEFF, Acme Ltd, Berlin, DE". Each part may be missing.
// A code has one case, which tells it from a name such as "Swift Holdings".
var afterIBAN = regexp.MustCompile(`(?s)^[ ,;]*(?:(?i:BIC|SWIFT|BIC/SWIFT|SWIFT/BIC)(?:: *| +)(` + bicForm + `|` + strings.ToLower(bicForm) + `)\b[ ,;]*)?(.*?)(?:, *([^,]{1,35}), *([A-Z]{2}))?$`)

func transferOf(it *cashier.Item) painTransfer {
	iban, rest := payee.CutIBAN(it.To)
	parts := afterIBAN.FindStringSubmatch(rest)
	bic, name, town, country := strings.ToUpper(parts[1]), strings.TrimSpace(parts[2]), parts[3], parts[4]
	t := painTransfer{EndToEnd: it.Label(), Amount: xmlAmount{money.Number(money.USD, it.Amount), "USD"}, IBAN: iban,
		Name: fmt.Sprintf("%.*s", nameMax, cmp.Or(name, path.Base(it.Account))), Text: "Payout " + it.Label()}
	if bic != "" {
		t.BIC = &bic
	}
	if town != "" {
		t.Address = &painAddress{town, country}
	}
	return t
}
