package overview

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/textfile"
)

// number writes a count with separators: 1,380.
func number[N ~int | ~int64 | ~uint32 | ~uint64](n N) string {
	s := strconv.FormatUint(uint64(n), 10)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

// count writes a number with the words that agree with it: "1 task runs", "2 tasks run".
func count[N ~int | ~uint32](n N, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return number(n) + " " + many
}

// some is count, but "" for none.
func some[N ~int | ~uint32](n N, one, many string) string {
	if n == 0 {
		return ""
	}
	return count(n, one, many)
}

// join joins the parts that aren't empty.
func join(sep string, parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), sep)
}

// few names the first three of a list: "a, b, c and 9 more".
func few(names []string) string {
	const shown = 3
	switch n := len(names); {
	case n > shown:
		return strings.Join(names[:shown], ", ") + " and " + number(n-shown) + " more"
	case n > 1:
		return strings.Join(names[:n-1], ", ") + " and " + names[n-1]
	}
	return strings.Join(names, "")
}

// cent is a hundredth of either currency.
const cent = 10_000_000

// amount rounds billionths, which aren't negative, to two decimals: "$1,234.56", "410.00 JOULE".
func amount[N ~int64](n N, cur ledger.Currency) string {
	if n > 0 && n < cent/2 {
		return "less than " + amount(N(cent), cur)
	}
	cents := (uint64(n) + cent/2) / cent
	digits := fmt.Sprintf("%s.%02d", number(cents/100), cents%100)
	if cur == ledger.JOULE {
		return digits + " JOULE"
	}
	return "$" + digits
}

func dollars[N ~int64](n N) string { return amount(n, ledger.USD) }

const day = 24 * time.Hour

func between(from, to ledger.Time) time.Duration {
	return time.UnixMilli(int64(to)).Sub(time.UnixMilli(int64(from)))
}

func moment(t ledger.Time) string {
	return time.UnixMilli(int64(t)).UTC().Format("Monday, 2 January, 15:04 UTC")
}

// phrase fits a stranger's text into a sentence: one bounded line, without the backticks that mark commands.
func phrase(s string) string {
	const most = 400
	if len(s) > most {
		s = strings.ToValidUTF8(s[:most], "") + "…"
	}
	return strings.ReplaceAll(strings.Join(strings.Fields(textfile.Printable(s)), " "), "`", "'")
}
