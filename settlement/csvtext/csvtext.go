// Package csvtext writes CSV that spreadsheets open safely: numbers as numbers, and strangers'
// text never as a formula.
package csvtext

import (
	"encoding/csv"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
)

// Dialect is a form of CSV.
type Dialect int

// The dialects.
const (
	Plain   Dialect = iota // commas, for programs
	Excel                  // a byte order mark, commas, CRLF
	ExcelDE                // a byte order mark, semicolons, decimal commas, CRLF
)

// ParseDialect reads "plain", "excel" or "excel-de". The error names field.
func ParseDialect(field, name string) (Dialect, error) {
	i := slices.Index([]string{Plain: "plain", Excel: "excel", ExcelDE: "excel-de"}, strings.ToLower(name))
	if i < 0 {
		return 0, fmt.Errorf("%s: want plain, excel or excel-de, got %.40q", field, name)
	}
	return Dialect(i), nil
}

// Cell is a text or a number.
type Cell struct {
	value  string
	number bool
}

// Text returns a cell that no spreadsheet evaluates.
func Text(s string) Cell { return Cell{value: s} }

// Texts returns a row of texts.
func Texts(texts ...string) []Cell {
	row := make([]Cell, len(texts))
	for i, s := range texts {
		row[i] = Text(s)
	}
	return row
}

var decimalPattern = regexp.MustCompile(`^-?[0-9]+(\.[0-9]+)?$`)

// Number returns a cell for a decimal such as "-12.5". Anything else becomes a text.
func Number(decimal string) Cell {
	return Cell{value: decimal, number: decimalPattern.MatchString(decimal)}
}

// String returns what the cell was made of.
func (c Cell) String() string { return c.value }

// formulaStart matches where a formula could begin. That is also behind a separator, since a
// spreadsheet that expects another dialect splits the text there.
var formulaStart = regexp.MustCompile(`(^|[,;\t\r\n])([\s\p{Z}"]*[=+\-@＝＋－＠])|^([\t\r])`)

// rewritten matches texts that Excel would read as a number and change: 007, 1e5, or a reference of
// so many digits that it shows an exponent, and from the 16th on loses them.
var rewritten = regexp.MustCompile(`^(0[0-9]+|[0-9]{12,}|[0-9]+[eE][0-9]{1,3})$`)

func (c Cell) format(d Dialect) string {
	switch {
	case !c.number && d != Plain && rewritten.MatchString(c.value):
		return "'" + c.value
	case !c.number:
		return formulaStart.ReplaceAllString(c.value, "$1'$2$3")
	case d == ExcelDE:
		return strings.Replace(c.value, ".", ",", 1)
	}
	return c.value
}

// Write writes rows. It puts an apostrophe before text that a spreadsheet would evaluate or change.
func Write(w io.Writer, dialect Dialect, rows [][]Cell) error {
	out := csv.NewWriter(w)
	if dialect != Plain {
		out.UseCRLF = true
		if _, err := io.WriteString(w, "\uFEFF"); err != nil {
			return err
		}
	}
	if dialect == ExcelDE {
		out.Comma = ';'
	}
	records := make([][]string, len(rows))
	for i, row := range rows {
		for _, c := range row {
			records[i] = append(records[i], c.format(dialect))
		}
	}
	return out.WriteAll(records)
}
