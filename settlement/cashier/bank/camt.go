package bank

import (
	"bytes"
	"cmp"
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
	unbalanced       bool // it has no booked balance, so Opening and Closing are unknown
}

// line is one booked transfer.
type line struct {
	ref                   string
	amount                int64
	endToEnd, party, text string // an unnamed line's reference depends on these, so they may never change
	reversed              bool   // it undoes an earlier one
	lumped                bool   // it is several, and the bank doesn't say how much each was
	unnamed               bool   // the bank gives no reference, so ref comes from the content

	info    string // the bank's other free text, for people
	allText string // of all its fields, in which codes and labels are looked for
	fee     int64  // what the bank has charged within amount
	batch   *batch // set if its entry adds up only with the bank's fees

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
	xmlDay     struct{ Dt, DtTm string }
	xmlBalance struct {
		Type   string    `xml:"Tp>CdOrPrtry>Cd"`
		Amount xmlAmount `xml:"Amt"`
		Side   string    `xml:"CdtDbtInd"`
		Day    xmlDay    `xml:"Dt"`
	}
	xmlStatement struct {
		ID       string       `xml:"Id"`
		Created  string       `xml:"CreDtTm"`
		IBAN     string       `xml:"Acct>Id>IBAN"`
		Number   string       `xml:"Acct>Id>Othr>Id"`
		Currency string       `xml:"Acct>Ccy"`
		Balances []xmlBalance `xml:"Bal"`
		Entries  []xmlEntry   `xml:"Ntry"`
	}
)

const (
	depthMax    = 64
	elementsMax = 1_000_000
	linesMax    = 150_000 // entries and their details, of which each takes much memory
)

// boundedTokens refuses XML that would take far more memory than its size.
type boundedTokens struct {
	from                   xml.TokenReader
	depth, elements, lines int
}

func (b *boundedTokens) Token() (xml.Token, error) {
	token, err := b.from.Token()
	switch token := token.(type) {
	case xml.StartElement:
		b.depth++
		b.elements++
		if name := token.Name.Local; name == "Ntry" || name == "TxDtls" {
			b.lines++
		}
	case xml.EndElement:
		b.depth--
	}
	if b.depth > depthMax || b.elements > elementsMax || b.lines > linesMax {
		return nil, fmt.Errorf("more than %d elements or %d entries and details, or nested deeper than %d", elementsMax, linesMax, depthMax)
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
	all, err := decodeStatements(file)
	if err != nil {
		return nil, err
	}
	refusal := fmt.Errorf("account: want %s, got %.40q", account, all[0].IBAN+all[0].Number)
	for _, x := range all {
		if compact(x.IBAN+x.Number) != account {
			continue
		}
		if currency := x.currency(); currency != "USD" {
			refusal = fmt.Errorf("statement %.40q: currency: want USD, got %.10q", x.ID, currency)
			continue
		}
		s, err := x.read()
		if err != nil {
			return nil, fmt.Errorf("statement %.40q: %w", x.ID, err)
		}
		list = append(list, s)
	}
	if len(list) == 0 {
		return nil, refusal
	}
	return list, nil
}

// decodeStatements returns at least one statement. The messages may be in an envelope, or follow a header.
func decodeStatements(file []byte) ([]xmlStatement, error) {
	if bytes.Count(file, []byte("=")) > elementsMax { // the decoder would hold all attributes of a tag at once
		return nil, fmt.Errorf("more than %d attributes", elementsMax)
	}
	tokens := xml.NewDecoder(bytes.NewReader(file))
	tokens.CharsetReader = func(_ string, decoded io.Reader) (io.Reader, error) { return decoded, nil }
	decoder := xml.NewTokenDecoder(&boundedTokens{from: tokens})
	var all []xmlStatement
	var root string
	for {
		token, err := decoder.Token()
		if errors.Is(err, io.EOF) {
			break
		}
		start, isStart := token.(xml.StartElement)
		if isStart && root == "" {
			root = cmp.Or(start.Name.Space, start.Name.Local)
		}
		if isStart && start.Name.Local == "BkToCstmrStmt" {
			var message struct{ Stmt []xmlStatement }
			err = decoder.DecodeElement(&message, &start)
			all = append(all, message.Stmt...)
		}
		if err != nil {
			return nil, fmt.Errorf("want camt.053 in XML: %w", err)
		}
	}
	if len(all) == 0 {
		return nil, fmt.Errorf("want camt.053 with a statement, got %.100q", cmp.Or(root, "no XML"))
	}
	return all, nil
}

// currency returns "USD" if the statement is about dollars, alone or among other currencies.
func (x *xmlStatement) currency() string {
	var named []string
	for _, b := range x.Balances {
		if slices.Contains(bookedBalances, strings.TrimSpace(b.Type)) {
			named = append(named, b.Amount.Currency)
		}
	}
	if own := strings.TrimSpace(x.Currency); len(named) == 0 && own != "" && own != "XXX" { // XXX: several
		return own
	}
	if len(named) == 0 {
		for _, e := range x.Entries {
			named = append(named, e.Amount.Currency)
		}
	}
	if len(named) == 0 || slices.Contains(named, "USD") {
		return "USD"
	}
	return named[0]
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
	b, err := x.readBalances()
	if err != nil {
		return statement{}, err
	}
	s := statement{ID: x.ID, Day: b.day, unbalanced: b.opening == nil && b.closing == nil}
	seen := map[string]int{}
	for i, e := range x.Entries {
		otherCurrency := e.Amount.Currency != "USD" && e.Amount.Currency != ""
		if strings.TrimSpace(e.Status.Text+e.Status.Code) != "BOOK" || otherCurrency {
			continue
		}
		lines, id, err := e.read()
		if err != nil {
			return s, fmt.Errorf("entry %d: %w", i+1, err)
		}
		ref := refPrefix + cmp.Or(e.Day.String(), s.Day, e.ValueDay.String(), xmlDay{DtTm: x.Created}.String()) + ":" + id
		for _, l := range lines {
			seen[ref]++
			l.ref = numbered(ref, seen[ref])
			if l.batch != nil && l.batch.ref == "" {
				l.batch.ref = l.ref
			}
			s.lines = append(s.lines, l)
		}
	}
	return s, s.setBalances(b)
}

// bookedBalances are the kinds of booked balances, in the order of time. The pages of a long statement meet at interim ones.
var bookedBalances = []string{"PRCD", "OPBD", "ITBD", "CLBD"}

// balances are a statement's first and last booked balance in USD. Either may be missing.
type balances struct {
	opening, closing *int64
	day              string // of the last
}

func (x *xmlStatement) readBalances() (balances, error) {
	var found balances
	for _, kind := range bookedBalances {
		for _, b := range x.Balances {
			if strings.TrimSpace(b.Type) != kind || b.Amount.Currency != "USD" {
				continue
			}
			amount, err := b.Amount.signed(b.Side)
			if err != nil {
				return found, fmt.Errorf("balance %s: %w", kind, err)
			}
			found.day = b.Day.String()
			if kind == "PRCD" || kind == "OPBD" {
				found.opening = cmp.Or(found.opening, &amount)
				continue
			}
			found.opening = cmp.Or(found.opening, found.closing) // an interim balance, if there was one
			found.closing = &amount
		}
	}
	return found, nil
}

// setBalances checks that the lines lead from one balance to the other. If one is missing, it follows from them.
func (s *statement) setBalances(b balances) error {
	var sum int64
	for _, l := range s.lines {
		sum += l.amount
	}
	switch {
	case b.opening != nil && b.closing != nil:
		s.Opening, s.Closing = *b.opening, *b.closing
	case b.closing != nil:
		s.Opening, s.Closing = *b.closing-sum, *b.closing
	case b.opening != nil:
		s.Opening, s.Closing = *b.opening, *b.opening+sum
	default:
		s.Closing = sum
	}
	if !addsUp(s.Opening, s.lines, s.Closing) {
		return fmt.Errorf("its booked entries in USD don't lead from the opening balance, %s, to the closing one, %s", usd(s.Opening), usd(s.Closing))
	}
	return nil
}

func usd(n int64) string { return money.Format(money.USD, n) }

func addsUp(from int64, lines []line, to int64) bool {
	sum := big.NewInt(from)
	for _, l := range lines {
		sum.Add(sum, big.NewInt(l.amount))
	}
	return sum.Cmp(big.NewInt(to)) == 0
}
