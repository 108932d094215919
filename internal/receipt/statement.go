package receipt

import (
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"

	"golang.org/x/mod/sumdb/tlog"
)

// Coverage says how far the statements in a file show that nothing is missing from it.
type Coverage struct {
	Period
	Statements int    `json:"statements"`
	Through    string `json:"through"`  // the day of the last statement; "": there is none
	Complete   bool   `json:"complete"` // that statement ends the period

	undocumented []line
}

// checkStatement verifies that each account's lines lead from its opening to its closing balance.
func checkStatement(d *Document) error {
	sums := map[string]*big.Int{}
	balances := d.all("balance", 4)
	for _, row := range balances {
		if sums[row[0]+" "+row[1]] != nil {
			d.fail("balance %s %s: the line is repeated", row[0], row[1])
		}
		sums[row[0]+" "+row[1]] = d.integer(row[2])
	}
	for _, row := range d.all("line", 4) {
		sum := sums[row[0]+" "+row[1]]
		if sum == nil {
			return fmt.Errorf("it has a line of account %s in %s, but no balance", row[0], row[1])
		}
		sum.Add(sum, d.integer(row[2]))
	}
	for _, row := range balances {
		if sum := sums[row[0]+" "+row[1]]; sum.Cmp(d.integer(row[3])) != 0 {
			return fmt.Errorf("a line is missing or wrong: those of %s in %s lead from %s to %s, but it closes with %s", row[0], row[1], row[2], sum, row[3])
		}
	}
	return nil
}

// nonZeroBalances returns a statement's opening (column 2) or closing (column 3) balances by account.
func nonZeroBalances(d *Document, column int) map[string]string {
	balances := map[string]string{}
	for _, row := range d.all("balance", 4) {
		if row[column] != "0" {
			balances[row[0]+" "+row[1]] = row[column]
		}
	}
	return balances
}

// checkPeriod verifies that the statements follow one another, that the file has every document that they
// list, and that their lines agree with the documents. hashes has the file's documents by name.
func checkPeriod(period Period, documents []Proven, hashes map[string]tlog.Hash) (*Coverage, error) {
	var statements []*Document
	for _, d := range documents {
		if !d.BelongsTo(period.Party) || !period.has(d.Value("day")) {
			return nil, fmt.Errorf("%s is not one of %s in %s", d.Name, period.Party, period.Name)
		}
		if d.Kind() == "statement" {
			statements = append(statements, d.Document)
		}
	}
	slices.SortFunc(statements, func(a, b *Document) int { return strings.Compare(a.Value("day"), b.Value("day")) })
	c := &Coverage{Period: period, Statements: len(statements)}
	for i, d := range statements {
		if d.Value("day") == c.Through {
			return nil, fmt.Errorf("there are two statements of %s", c.Through)
		}
		previous := d.Value("previous")
		if period.has(previous) && previous != c.Through {
			return nil, fmt.Errorf("the statement of %s was dropped: that of %s names it, and the file lacks it", previous, d.Value("day"))
		}
		if i > 0 && !maps.Equal(nonZeroBalances(statements[i-1], 3), nonZeroBalances(d, 2)) {
			return nil, fmt.Errorf("the statement of %s doesn't open with the closing balances of %s", d.Value("day"), c.Through)
		}
		for _, row := range d.all("document", 3) {
			name := row[0] + " " + row[1]
			if hash, ok := hashes[name]; !ok || hash.String() != row[2] {
				return nil, fmt.Errorf("%s was dropped: the statement of %s lists it, and the file lacks it", name, d.Value("day"))
			}
		}
		if d.err != nil {
			return nil, d.err
		}
		c.Through = d.Value("day")
		c.Complete = c.Through == period.Name || d.Value("ends") == period.Name
	}
	var err error
	c.undocumented, err = tieLines(c, statements, documents)
	return c, err
}

func (p Period) has(day string) bool { return day == p.Name || strings.HasPrefix(day, p.Name+"-") }
