package receipt

import (
	"fmt"
	"math/big"
	"slices"
	"strings"
)

// Undocumented is the sum of the statements' lines of one reason that no document in the file justifies,
// such as deposits, corrections and leases that still run.
type Undocumented struct {
	Reason   string `json:"reason"`
	Currency string `json:"currency"`
	Debited  int64  `json:"debited"` // in nUSD or nJ
	Credited int64  `json:"credited"`
}

// line is a statement's `line`.
type line struct {
	account  string // its kind, such as "customer" or "hold"
	currency string
	amount   *big.Int
	reason   string
	subject  string // see subjectOf; "": no kind of document justifies it
}

func linesOf(statement *Document) (lines []line) {
	for _, row := range statement.all("line", 5) {
		l := line{currency: row[1], amount: statement.integer(row[2]), reason: row[3]}
		l.account, _, _ = strings.Cut(row[0], "/")
		kind, number, _ := strings.Cut(row[4], "/")
		switch {
		case l.reason == "lease":
			l.subject = "lease " + row[4]
		case l.reason == "withdraw":
			l.subject = directPayouts(statement.Value("day"), l.currency, row[4])
		case l.reason == "withdraw-request" && kind == "withdrawal":
			l.subject = "payout " + number
		case kind == "fine" && (l.reason == "fine" || l.reason == "fine-return"):
			l.subject = "fine " + number
		}
		lines = append(lines, l)
	}
	return lines
}

// subjectOf returns what the lines of a document have in common. That is its name, except for a payout
// that an operator recorded in one step, whose line has only its reference.
func subjectOf(d *Document) string {
	if !strings.HasPrefix(d.Name, "payout E") {
		return d.Name
	}
	_, currency, _ := d.Amount()
	return directPayouts(d.Value("day"), currency, d.Value("ref"))
}

func directPayouts(day, currency, ref string) string {
	return fmt.Sprintf("the payout in %s of %s with reference %s", currency, day, ref)
}

// sum adds up the lines that match.
func sum(lines []line, matches func(line) bool) *big.Int {
	total := new(big.Int)
	for _, l := range lines {
		if matches(l) {
			total.Add(total, l.amount)
		}
	}
	return total
}

func anyLine(line) bool { return true }

// tieLines compares the lines of a party's statements with the documents that justify them, and returns the
// lines that have none. The statements are all those of c's period through c.Through.
func tieLines(c *Coverage, statements []*Document, documents []Proven) (undocumented []line, _ error) {
	groups := map[string][]Proven{}
	var subjects []string
	for _, d := range documents {
		subject := subjectOf(d.Document)
		if groups[subject] == nil {
			subjects = append(subjects, subject)
		}
		groups[subject] = append(groups[subject], d)
	}
	tied := map[string][]line{}
	for _, statement := range statements {
		for _, l := range linesOf(statement) {
			if groups[l.subject] == nil {
				undocumented = append(undocumented, l)
			} else {
				tied[l.subject] = append(tied[l.subject], l)
			}
		}
		if statement.err != nil {
			return nil, statement.err
		}
	}
	for _, subject := range subjects {
		d, lines := groups[subject][0], tied[subject]
		var err error
		switch d.Kind() {
		case "lease":
			err = tieLease(c, d, lines)
		case "payout":
			err = tiePayouts(c, groups[subject], lines)
		case "fine":
			err = tieFine(d.Document, lines)
		}
		if d.err != nil {
			return nil, d.err
		}
		if err != nil {
			return nil, fmt.Errorf("%s: %w", d.Name, err)
		}
	}
	return undocumented, nil
}

// tieLease checks that a lease's lines move what its document says. If the statements cover only a part of
// its life, they may move less.
func tieLease(c *Coverage, d Proven, lines []line) error {
	role, _, _ := strings.Cut(c.Party, "/")
	want, currency := big.NewInt(-d.Lease.Charged), d.Lease.Currency
	if role == "supplier" {
		want, currency = big.NewInt(d.Lease.PaidNJ), "JOULE"
	}
	for _, l := range lines {
		ownAccount := l.account == role || l.account == "hold" && role == "customer"
		if l.currency != currency || !ownAccount {
			return fmt.Errorf("a statement moves %s of its %s account for it, which its document doesn't justify", decimal(l.amount, l.currency), l.account)
		}
	}
	openedDay, _, _ := strings.Cut(d.one("opened", 1)[0], "T")
	ended := d.Value("day") <= c.Through
	moved := sum(lines, anyLine)
	held := sum(lines, func(l line) bool { return l.account == "hold" })
	whole := ended && c.has(openedDay)
	switch {
	case whole && moved.Cmp(want) != 0, moved.CmpAbs(want) > 0, moved.Sign()*want.Sign() < 0:
		return contradiction(moved, want, currency)
	case whole && held.Sign() != 0, ended && held.Sign() > 0:
		return fmt.Errorf("it has ended, but the statements leave %s in its hold", decimal(held, currency))
	}
	return nil
}

// tiePayouts checks the lines of payouts that share a subject. A requested payout's line may be in an earlier period.
func tiePayouts(c *Coverage, payouts []Proven, lines []line) error {
	want, currency := new(big.Int), ""
	for _, d := range payouts {
		row := d.one("amount", 2)
		want.Sub(want, big.NewInt(d.amount(row[0])))
		currency = row[1]
	}
	first := payouts[0]
	lineIsDue := strings.HasPrefix(first.Name, "payout E") && first.Value("day") <= c.Through
	if len(lines) == 0 && !lineIsDue {
		return nil
	}
	return checkSum(lines, want, currency)
}

// tieFine checks what a fine has taken and what was returned. Either may be in another period.
func tieFine(d *Document, lines []line) error {
	returned := new(big.Int)
	if d.Value("voided") != "" {
		returned.SetInt64(d.number("voided"))
	}
	taken := new(big.Int).Add(returned, big.NewInt(d.number("amount")))
	var takings, returns []line
	for _, l := range lines {
		if l.reason == "fine" {
			takings = append(takings, l)
		} else {
			returns = append(returns, l)
		}
	}
	if len(takings) > 0 {
		if err := checkSum(takings, taken.Neg(taken), "JOULE"); err != nil {
			return err
		}
	}
	if len(returns) > 0 {
		return checkSum(returns, returned, "JOULE")
	}
	return nil
}

func checkSum(lines []line, want *big.Int, currency string) error {
	for _, l := range lines {
		if l.currency != currency {
			return fmt.Errorf("a statement moves %s for it, but its document is in %s", decimal(l.amount, l.currency), currency)
		}
	}
	if moved := sum(lines, anyLine); moved.Cmp(want) != 0 {
		return contradiction(moved, want, currency)
	}
	return nil
}

func contradiction(moved, want *big.Int, currency string) error {
	return fmt.Errorf("the statements change the balance by %s for it, but its document justifies %s", decimal(moved, currency), decimal(want, currency))
}

// decimal writes an amount of nUSD or nJ in USD or JOULE.
func decimal(nano *big.Int, currency string) string {
	return new(big.Rat).SetFrac(nano, big.NewInt(1e9)).FloatString(9) + " " + currency
}

// tieSingleStatements is tieLines for a file without a period, in which each statement stands alone.
func tieSingleStatements(documents []Proven) (undocumented []line, _ error) {
	ofDay := map[Period][]Proven{}
	for _, d := range documents {
		for _, period := range daysOf(d.Document) {
			ofDay[period] = append(ofDay[period], d)
		}
	}
	for _, d := range documents {
		if d.Kind() != "statement" {
			continue
		}
		periods := daysOf(d.Document)
		if len(periods) != 1 {
			return nil, malformed("%s: want one party, got %d", d.Name, len(periods))
		}
		lines, err := tieLines(&Coverage{Period: periods[0], Through: periods[0].Name}, []*Document{d.Document}, ofDay[periods[0]])
		if err != nil {
			return nil, err
		}
		undocumented = append(undocumented, lines...)
	}
	return undocumented, nil
}

// daysOf returns a document's day for each of its parties.
func daysOf(d *Document) (periods []Period) {
	for _, role := range []string{"customer", "supplier"} {
		if name := d.Value(role); name != "" {
			periods = append(periods, Period{Name: d.Value("day"), Party: role + "/" + name})
		}
	}
	return periods
}

// sumByReason keeps debits and credits apart, so that neither can hide the other.
func sumByReason(lines []line) ([]Undocumented, error) {
	const reasonsMax = 1000
	var sums []Undocumented
	for _, l := range lines {
		i := slices.IndexFunc(sums, func(u Undocumented) bool { return u.Reason == l.reason && u.Currency == l.currency })
		if i < 0 {
			i = len(sums)
			sums = append(sums, Undocumented{Reason: l.reason, Currency: l.currency})
		}
		side := &sums[i].Credited
		if l.amount.Sign() < 0 {
			side = &sums[i].Debited
		}
		total := new(big.Int).Abs(l.amount)
		total.Add(total, big.NewInt(*side))
		if !total.IsInt64() || len(sums) > reasonsMax {
			return nil, malformed("its lines of reason %.40s are out of range", l.reason)
		}
		*side = total.Int64()
	}
	return sums, nil
}
