package bank

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"math/big"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"golang.org/x/text/encoding/charmap"

	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/textfile"
)

// FileBytesMax is the size of the largest file of statements.
const FileBytesMax = 32 << 20

// statement is a camt.053 statement that adds up. Amounts are in nUSD, and negative for debits.
type statement struct {
	ID, Day          string // of the closing balance
	Opening, Closing int64
	lines            []line
}

// line is one booked transfer.
type line struct {
	ref                   string
	amount                int64
	endToEnd, party, text string
	reversed              bool // it undoes an earlier one
	lumped                bool // it is several, and the bank doesn't say how much each was
	unnamed               bool // the bank gives no reference, so ref comes from the content

	// identify sets these for an unnamed line.
	place *place
	twin  string // the reference of an imported line that this one may repeat
}

// The parts of camt.053 that matter. Where versions 02 and 08 differ, there is a field for each.
type (
	xmlAmount struct {
		Value    string `xml:",chardata"`
		Currency string `xml:"Ccy,attr"`
	}
	xmlDay       struct{ Dt, DtTm string }
	xmlStatement struct {
		ID       string `xml:"Id"`
		IBAN     string `xml:"Acct>Id>IBAN"`
		Number   string `xml:"Acct>Id>Othr>Id"`
		Balances []struct {
			Type   string    `xml:"Tp>CdOrPrtry>Cd"`
			Amount xmlAmount `xml:"Amt"`
			Side   string    `xml:"CdtDbtInd"`
			Day    xmlDay    `xml:"Dt"`
		} `xml:"Bal"`
		Entries []xmlEntry `xml:"Ntry"`
	}
	xmlEntry struct {
		Amount   xmlAmount `xml:"Amt"`
		Side     string    `xml:"CdtDbtInd"`
		Reversal bool      `xml:"RvslInd"`
		Status   struct {
			Text string `xml:",chardata"`
			Code string `xml:"Cd"`
		} `xml:"Sts"`
		Day       xmlDay        `xml:"BookgDt"`
		BankRef   string        `xml:"AcctSvcrRef"`
		Info      string        `xml:"AddtlNtryInf"`
		Transfers []xmlTransfer `xml:"NtryDtls>TxDtls"`
	}
	xmlTransfer struct {
		BankRef   string    `xml:"Refs>AcctSvcrRef"`
		EndToEnd  string    `xml:"Refs>EndToEndId"`
		Amount    xmlAmount `xml:"Amt"`
		OldAmount xmlAmount `xml:"AmtDtls>TxAmt>Amt"`
		Side      string    `xml:"CdtDbtInd"`
		Debtor    string    `xml:"RltdPties>Dbtr>Pty>Nm"`
		OldDebtor string    `xml:"RltdPties>Dbtr>Nm"`
		Texts     []string  `xml:"RmtInf>Ustrd"`
		Refs      []string  `xml:"RmtInf>Strd>CdtrRefInf>Ref"`
		Return    *struct{} `xml:"RtrInf"`
	}
)

// boundedTokens refuses XML that would take far more memory than its size.
type boundedTokens struct {
	from            xml.TokenReader
	depth, elements int
}

func (b *boundedTokens) Token() (xml.Token, error) {
	const depthMax, elementsMax = 64, 1_000_000
	token, err := b.from.Token()
	switch token.(type) {
	case xml.StartElement:
		if b.depth, b.elements = b.depth+1, b.elements+1; b.depth > depthMax || b.elements > elementsMax {
			return nil, fmt.Errorf("more than %d elements, or nested deeper than %d", elementsMax, depthMax)
		}
	case xml.EndElement:
		b.depth--
	}
	return token, err
}

var declaresLatin = regexp.MustCompile(`^<\?xml[^>]*(?i:iso-8859-1|windows-1252)`)

// parse reads a file's statements of one account, all or none.
func parse(file []byte, account string) (list []statement, err error) {
	if bytes.HasPrefix(file, []byte("PK\x03\x04")) {
		return nil, errors.New("a ZIP archive: unpack it first")
	}
	if declaresLatin.Match(file) && !utf8.Valid(file) {
		file, _ = charmap.Windows1252.NewDecoder().Bytes(file) // it takes every byte
	}
	if file, err = textfile.Decode(file); err != nil {
		return nil, err
	}
	var document struct {
		XMLName    xml.Name
		Statements []xmlStatement `xml:"BkToCstmrStmt>Stmt"`
	}
	tokens := xml.NewDecoder(bytes.NewReader(file))
	tokens.CharsetReader = func(_ string, decoded io.Reader) (io.Reader, error) { return decoded, nil }
	decoder := xml.NewTokenDecoder(&boundedTokens{from: tokens})
	if err := decoder.Decode(&document); err != nil {
		return nil, fmt.Errorf("want camt.053 in XML: %w", err)
	}
	if !errors.Is(decoder.Decode(new(struct{})), io.EOF) {
		return nil, errors.New("something follows the XML document: import each by itself")
	}
	if len(document.Statements) == 0 {
		return nil, fmt.Errorf("want camt.053 with a statement, got %.100q", cmp.Or(document.XMLName.Space, document.XMLName.Local))
	}
	for _, x := range document.Statements {
		if compact(x.IBAN+x.Number) != account {
			continue
		}
		s, err := x.read()
		if err != nil {
			return nil, fmt.Errorf("statement %.40q: %w", x.ID, err)
		}
		list = append(list, s)
	}
	if first := document.Statements[0]; len(list) == 0 {
		return nil, fmt.Errorf("account: want %s, got %.40q", account, first.IBAN+first.Number)
	}
	return list, nil
}

func (a xmlAmount) signed(side string) (int64, error) {
	if a.Currency != "USD" {
		return 0, fmt.Errorf("currency: want USD, got %.10q", a.Currency)
	}
	text := strings.TrimSuffix(strings.TrimPrefix(strings.TrimSpace(a.Value), "+"), ".")
	if strings.HasPrefix(text, ".") { // XML's decimals may be +5, 5. or .5
		text = "0" + text
	}
	switch n, err := money.Parse(money.USD, "Amt", text); strings.TrimSpace(side) {
	case "CRDT":
		return n, err
	case "DBIT":
		return -n, err
	}
	return 0, fmt.Errorf("CdtDbtInd: want CRDT or DBIT, got %.10q", side)
}

func (d xmlDay) String() string {
	text := strings.TrimSpace(d.Dt + d.DtTm)
	return text[:min(len(text), len(time.DateOnly))]
}

func (x *xmlStatement) read() (statement, error) {
	s, err := x.readBalances()
	if err != nil {
		return s, err
	}
	seen := map[string]int{}
	for i, e := range x.Entries {
		if strings.TrimSpace(e.Status.Text+e.Status.Code) != "BOOK" {
			continue
		}
		lines, err := e.read()
		if err != nil {
			return s, fmt.Errorf("entry %d: %w", i+1, err)
		}
		id, unnamed := e.identity(lines)
		ref := refPrefix + cmp.Or(e.Day.String(), s.Day) + ":" + id
		for _, l := range lines {
			seen[ref]++
			l.ref, l.unnamed = numbered(ref, seen[ref]), unnamed
			s.lines = append(s.lines, l)
		}
	}
	if !addsUp(s.Opening, s.lines, s.Closing) {
		return s, fmt.Errorf("its booked entries don't lead from the opening balance, %s, to the closing one, %s", usd(s.Opening), usd(s.Closing))
	}
	return s, nil
}

// readBalances finds the booked balances. The pages of a long statement meet at interim ones.
func (x *xmlStatement) readBalances() (statement, error) {
	s := statement{ID: x.ID}
	var amounts []int64
	for _, kind := range []string{"PRCD", "OPBD", "ITBD", "CLBD"} {
		for _, b := range x.Balances {
			if strings.TrimSpace(b.Type) != kind {
				continue
			}
			amount, err := b.Amount.signed(b.Side)
			if err != nil {
				return s, fmt.Errorf("balance %s: %w", kind, err)
			}
			amounts, s.Day = append(amounts, amount), b.Day.String()
		}
	}
	if len(amounts) < 2 {
		return s, errors.New("want an opening and a closing balance (OPBD or PRCD, and CLBD)")
	}
	s.Opening, s.Closing = amounts[0], amounts[len(amounts)-1]
	return s, nil
}

func usd(n int64) string { return money.Format(money.USD, n) }

func addsUp(from int64, lines []line, to int64) bool {
	sum := big.NewInt(from)
	for _, l := range lines {
		sum.Add(sum, big.NewInt(l.amount))
	}
	return sum.Cmp(big.NewInt(to)) == 0
}

// read returns an entry's transfers. A single one has the entry's amount, which is what reached the account.
func (e *xmlEntry) read() (lines []line, _ error) {
	total, err := e.Amount.signed(e.Side)
	itemised := true
	for _, t := range e.Transfers {
		amount, err := cmp.Or(t.Amount, t.OldAmount).signed(cmp.Or(t.Side, e.Side))
		itemised = itemised && err == nil
		lines = append(lines, line{amount: amount, endToEnd: strings.TrimSpace(t.EndToEnd), party: t.Debtor + t.OldDebtor,
			text: strings.Join(slices.Concat(t.Refs, t.Texts), " "), reversed: e.Reversal || t.Return != nil})
	}
	if len(lines) == 1 {
		lines[0].amount, lines[0].text = total, cmp.Or(lines[0].text, e.Info)
	} else if !itemised || !addsUp(0, lines, total) {
		lines = []line{{amount: total, text: e.Info, reversed: e.Reversal, lumped: len(lines) > 1}}
	}
	return lines, err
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
		if ref = strings.TrimSpace(ref); usableRef.MatchString(ref) && !strings.Contains(ref, "#") && ref != "NONREF" && ref != "NOTPROVIDED" {
			return ref, false
		}
	}
	var content []byte
	for _, l := range lines {
		content = fmt.Appendln(content, l.amount, compact(l.endToEnd), compact(l.party), compact(l.text))
	}
	return fmt.Sprintf("%.8x", sha256.Sum256(content)), true
}
