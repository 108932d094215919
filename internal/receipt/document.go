package receipt

import (
	"fmt"
	"math/big"
	"slices"
	"strconv"
	"strings"
)

// NameMax is enough for any name of a party or a host, when escaped.
const NameMax = 192

// NamesMax is how many documents one call of the API may name.
const NamesMax = 500

// Document is one thing that became final, such as a closed lease. Each of its lines is a key
// and values, separated by single spaces. The first line is its name.
type Document struct {
	Name  string // such as "lease L42"
	lines [][]string
	err   error // the first value that was missing or malformed
}

// ParseDocument splits a document into lines. It verifies nothing.
func ParseDocument(text []byte) (*Document, error) {
	body, whole := strings.CutSuffix(string(text), "\n")
	if !whole || !isPlain(body) {
		return nil, malformed("a document has characters other than printable ASCII: %.40q", text)
	}
	d := &Document{}
	d.Name, _, _ = strings.Cut(body, "\n")
	for line := range strings.SplitSeq(body, "\n") {
		d.lines = append(d.lines, strings.Split(line, " "))
	}
	return d, nil
}

func isPlain(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r != '\n' && (r < ' ' || r > '~') })
}

// Escape makes any text one value: it percent-encodes all but printable ASCII, and ends it with
// "..." after most bytes. The empty text is "-".
func Escape(text string, most int) string {
	if text == "" {
		return "-"
	}
	var b []byte
	for _, c := range []byte(text) {
		switch {
		case len(b) >= most:
			return string(b) + "..."
		case c <= ' ' || c > '~' || c == '%':
			b = fmt.Appendf(b, "%%%02X", c)
		default:
			b = append(b, c)
		}
	}
	return string(b)
}

// Kind returns the first word of the name.
func (d *Document) Kind() string { return d.lines[0][0] }

// Value returns the first value of the first line with a key; "" if there is none.
func (d *Document) Value(key string) string {
	for _, line := range d.lines {
		if len(line) > 1 && line[0] == key {
			return line[1]
		}
	}
	return ""
}

// Amount returns the amount of a payout, a fine or an invoice, in nUSD or nJ.
func (d *Document) Amount() (amount int64, currency string, ok bool) {
	rows := d.all("amount", 2)
	if len(rows) != 1 {
		return 0, "", false
	}
	amount, err := strconv.ParseInt(rows[0][0], 10, 64)
	return amount, rows[0][1], err == nil
}

// BelongsTo reports whether the document is about an owner: "customer/NAME", "supplier/NAME" or "host/NAME".
func (d *Document) BelongsTo(owner string) bool {
	key, name, _ := strings.Cut(owner, "/")
	return name != "" && slices.Contains([]string{"customer", "supplier", "host"}, key) && d.Value(key) == name
}

func (d *Document) fail(format string, args ...any) {
	if d.err == nil {
		d.err = malformed("%s: %s", d.Name, fmt.Sprintf(format, args...))
	}
}

// all returns the values of every line with a key. Each must have at least n.
func (d *Document) all(key string, n int) (rows [][]string) {
	for _, line := range d.lines[1:] {
		switch {
		case line[0] != key:
		case len(line) <= n:
			d.fail("%s: want %d values, got %d", key, n, len(line)-1)
		default:
			rows = append(rows, line[1:])
		}
	}
	return rows
}

// one returns at least n values of the only line with a key.
func (d *Document) one(key string, n int) []string {
	rows := d.all(key, n)
	if len(rows) != 1 {
		d.fail("%s: want one line, got %d", key, len(rows))
		return make([]string, n)
	}
	return rows[0]
}

// integer reads a decimal number of any sign, without a plus or leading zeros.
func (d *Document) integer(text string) *big.Int {
	const digitsMax = 40 // with the sign
	n, ok := new(big.Int).SetString(text[:min(len(text), digitsMax)], 10)
	if !ok || n.String() != text {
		d.fail("%.40q is no number", text)
		return new(big.Int)
	}
	return n
}

// amount reads a number from 0 to 2⁶³−1.
func (d *Document) amount(text string) int64 {
	n := d.integer(text)
	if n.Sign() < 0 || !n.IsInt64() {
		d.fail("%.40q is no amount", text)
		return 0
	}
	return n.Int64()
}

func (d *Document) number(key string) int64 { return d.amount(d.one(key, 1)[0]) }
