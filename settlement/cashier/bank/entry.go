package bank

import (
	"cmp"
	"crypto/sha256"
	"encoding/xml"
	"fmt"
	"regexp"
	"slices"
	"strings"
)

// The parts of a statement's entry. Where versions 02 and 08 differ, there is a field for each.
type (
	xmlEntry struct {
		Amount   xmlAmount `xml:"Amt"`
		Side     string    `xml:"CdtDbtInd"`
		Reversal bool      `xml:"RvslInd"`
		Status   struct {
			Text string `xml:",chardata"`
			Code string `xml:"Cd"`
		} `xml:"Sts"`
		Day       xmlDay        `xml:"BookgDt"`
		ValueDay  xmlDay        `xml:"ValDt"`
		OwnRef    string        `xml:"NtryRef"`
		BankRef   string        `xml:"AcctSvcrRef"`
		Info      string        `xml:"AddtlNtryInf"`
		Charges   []xmlCharges  `xml:"Chrgs"`
		Counts    []string      `xml:"NtryDtls>Btch>NbOfTxs"`
		Transfers []xmlTransfer `xml:"NtryDtls>TxDtls"`
	}
	xmlTransfer struct {
		BankRef   string       `xml:"Refs>AcctSvcrRef"`
		EndToEnd  string       `xml:"Refs>EndToEndId"`
		Amount    xmlAmount    `xml:"Amt"`
		OldAmount xmlAmount    `xml:"AmtDtls>TxAmt>Amt"`
		Side      string       `xml:"CdtDbtInd"`
		Charges   []xmlCharges `xml:"Chrgs"`
		Debtor    string       `xml:"RltdPties>Dbtr>Pty>Nm"`
		OldDebtor string       `xml:"RltdPties>Dbtr>Nm"`
		Texts     []string     `xml:"RmtInf>Ustrd"`
		Refs      []string     `xml:"RmtInf>Strd>CdtrRefInf>Ref"`
		MoreTexts []string     `xml:"RmtInf>Strd>AddtlRmtInf"`
		Info      string       `xml:"AddtlTxInf"`
		Return    *struct{}    `xml:"RtrInf"`

		allText string
	}
	xmlCharge struct {
		Amount xmlAmount `xml:"Amt"`
		Side   string    `xml:"CdtDbtInd"`
	}
	xmlCharges struct {
		xmlCharge
		Records []xmlCharge `xml:"Rcrd"`
		Total   xmlAmount   `xml:"TtlChrgsAndTaxAmt"`
	}
)

// UnmarshalXML also keeps the text of every field, since banks pass on a payer's words in many.
func (t *xmlTransfer) UnmarshalXML(d *xml.Decoder, start xml.StartElement) error {
	type fields xmlTransfer
	tokens := &textRecorder{from: d, start: &start}
	err := xml.NewTokenDecoder(tokens).Decode((*fields)(t))
	t.allText = strings.Join(strings.Fields(tokens.text.String()), " ")
	return err
}

// textRecorder passes on an element whose start was read already.
type textRecorder struct {
	from  xml.TokenReader
	start *xml.StartElement
	text  strings.Builder
}

func (r *textRecorder) Token() (xml.Token, error) {
	if start := r.start; start != nil {
		r.start = nil
		return *start, nil
	}
	token, err := r.from.Token()
	switch token := token.(type) {
	case xml.CharData:
		r.text.Write(token)
	case xml.EndElement:
		r.text.WriteByte(' ')
	}
	return token, err
}

// feeOf returns what charges in USD take from the account.
func feeOf(list []xmlCharges) (fee int64) {
	for _, c := range list {
		records := c.Records
		if len(records) == 0 {
			records = []xmlCharge{{cmp.Or(c.Amount, c.Total), c.Side}}
		}
		for _, r := range records {
			amount, _ := r.Amount.signed(cmp.Or(r.Side, "DBIT")) // one that can't be read explains nothing
			fee -= amount
		}
	}
	return fee
}

// batch is an entry as one line. A store may have it so, from a version that didn't read fees.
type batch struct {
	ref    string
	amount int64
}

// read returns an entry's transfers, and what names the entry within its day.
func (e *xmlEntry) read() (lines []line, id string, _ error) {
	total, err := e.Amount.signed(e.Side)
	if err != nil {
		return nil, "", err
	}
	itemised := true
	for _, t := range e.Transfers {
		amount, err := cmp.Or(t.Amount, t.OldAmount).signed(cmp.Or(t.Side, e.Side))
		itemised = itemised && err == nil
		lines = append(lines, line{amount: amount, fee: feeOf(t.Charges), endToEnd: strings.TrimSpace(t.EndToEnd), party: t.Debtor + t.OldDebtor,
			text: strings.Join(slices.Concat(t.Refs, t.Texts), " "), reversed: e.Reversal || t.Return != nil,
			info: strings.Join(append(t.MoreTexts, t.Info), " "), allText: t.allText})
	}
	named := lines
	switch {
	case len(lines) == 1:
		lines[0] = e.single(lines[0], total, itemised)
	case !itemised || !addsUp(0, lines, total):
		named = []line{e.lump(lines, total)}
		lines = e.withFees(lines, total, itemised)
		if lines == nil {
			lines = named
		}
	}
	id, unnamed := e.identity(named)
	for i := range lines {
		lines[i].unnamed = unnamed
	}
	return lines, id, nil
}

// single gives an entry's only transfer the entry's amount, which is what reached or left the account.
func (e *xmlEntry) single(l line, total int64, hasAmount bool) line {
	stated, fees := l.amount, []int64{l.fee, feeOf(e.Charges), l.fee + feeOf(e.Charges)}
	l.amount, l.fee = total, cmp.Or(fees...)
	if l.text != "" {
		l.info += " " + e.Info
	}
	l.text = cmp.Or(l.text, e.Info)
	l.allText += " " + e.OwnRef + " " + e.Info
	switch {
	case !hasAmount || stated == total:
		l.lumped = e.isBatch() && !hasAmount
	case slices.Contains(fees, stated-total):
		l.fee = stated - total
	default: // a credit that is less than its transfer has only lost a fee that the bank doesn't name
		l.lumped = e.isBatch() || total < 0 || total > stated
	}
	return l
}

// isBatch reports whether the bank says that the entry has several transfers.
func (e *xmlEntry) isBatch() bool {
	return len(e.Counts) > 1 || len(e.Counts) == 1 && strings.TrimLeft(strings.TrimSpace(e.Counts[0]), "0") != "1"
}

// lump returns the entry as one line.
func (e *xmlEntry) lump(lines []line, total int64) line {
	texts := []string{e.OwnRef, e.Info}
	for _, l := range lines {
		texts = append(texts, l.allText)
	}
	return line{amount: total, text: e.Info, reversed: e.Reversal, lumped: len(lines) > 1 || e.isBatch() && total > 0,
		allText: strings.Join(texts, " "), fee: feeOf(e.Charges)}
}

// withFees returns a batch's transfers if the bank's fees make them add up, or nil. A transfer's own fee goes
// into its amount, and the entry's fee becomes a line.
func (e *xmlEntry) withFees(lines []line, total int64, itemised bool) []line {
	if !itemised || len(lines) == 0 {
		return nil
	}
	whole := &batch{amount: total}
	net, gross := slices.Clone(lines), slices.Clone(lines)
	for i := range lines {
		net[i].amount -= net[i].fee
		net[i].batch, gross[i].batch = whole, whole
	}
	feeLine := []line{{amount: -feeOf(e.Charges), text: "fee", batch: whole}}
	for _, candidate := range [][]line{net, slices.Concat(gross, feeLine), slices.Concat(net, feeLine)} {
		if addsUp(0, candidate, total) {
			return candidate
		}
	}
	return nil
}

var usableRef = regexp.MustCompile(`^[!-~]([ -~]{0,68}[!-~])?$`)

// identity names an entry within its day, the same in every statement that has it: by the bank's
// reference, or else by what it says.
func (e *xmlEntry) identity(lines []line) (id string, unnamed bool) {
	refs := []string{e.BankRef}
	for _, t := range e.Transfers {
		refs = append(refs, t.BankRef)
	}
	for _, ref := range refs {
		ref = strings.TrimSpace(ref)
		if usableRef.MatchString(ref) && !strings.Contains(ref, "#") && ref != "NONREF" && ref != "NOTPROVIDED" {
			return ref, false
		}
	}
	var content []byte
	for _, l := range lines {
		content = fmt.Appendln(content, l.amount, compact(l.endToEnd), compact(l.party), compact(l.text))
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(content)), true
}
