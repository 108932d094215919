package dashboard

import (
	"crypto/rand"
	"fmt"
	"html/template"
	"math"
	"math/big"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/amounts"
	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/invoice"
	"github.com/joulecloud/joule/settlement/money"
)

var templateFuncs = template.FuncMap{
	"usd": usd, "joule": joule, "amount": amount, "exact": exact, "exactUSD": exactUSD, "exactJoule": exactJoule, "allDigits": allDigits, "worth": worth,
	"count": count, "digits": digits, "grouped": grouped, "duration": durations.Short, "moment": moment, "period": periodName,
	"cores": cores, "gib": gib, "mainPrice": mainPrice, "priceUnit": priceUnit, "tone": tone, "sentence": sentence, "withCode": withCode, "some": some,
	"customerURL": customerURL, "supplierURL": supplierURL, "jobURL": jobURL, "hostURL": hostURL, "targetURL": targetURL,
	"newKey": rand.Text, "rounded": rounded, "invoiceTitle": invoice.Title, "invoiceRemark": invoice.Remark, "invoiceAmount": invoice.Signed, "percent": money.FormatPPM,
	"runTone": runTone, "runFiles": runFiles, "runURL": runURL, "commandLine": commandLine, "size": size,
	"processors": processors, "memory": memory, "describeBody": joulev1.DescribeBody,
	"clock":      func(unixMs int64) string { return time.UnixMilli(unixMs).UTC().Format("2 Jan 15:04:05") },
	"running":    func(nusd int64) string { return withDollar(decimal(nusd, 4)) },
	"ago":        func(ms int64) string { return durations.Short(uint64(ms)) + " ago" },
	"waited":     func(ms int64) string { return durations.Short(uint64(max(ms, 0))) },
	"runStates":  func() []string { return runStates },
	"share":      func(share float64) string { return fmt.Sprintf("%.0f %%", 100*share) },
	"wholeCents": amounts.WholeCents[int64],
	"otherUsage": otherUsage,
	"minus":      func(a, b int64) int64 { return a - b },
	"last":       func(list any) any { v := reflect.ValueOf(list); return v.Index(v.Len() - 1).Interface() },
}

const (
	nano         = 1_000_000_000 // integer units in a dollar or a JOULE
	cent         = nano / 100
	noBreakSpace = "\u00a0"
	monthLayout  = "2006-01"
	namesInAList = 3
)

// digits puts commas between the thousands of a number.
func digits(n any) string {
	text := fmt.Sprint(n)
	whole, _, _ := strings.Cut(text, ".")
	for i := len(whole) - 3; i > 0 && text[i-1] != '-'; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

var wholeOrDecimal = regexp.MustCompile(`\d+(\.\d+)?`)

// grouped puts commas into every number of a calculation.
func grouped(text string) string {
	return wholeOrDecimal.ReplaceAllStringFunc(text, func(number string) string { return digits(number) })
}

// decimal writes an amount with so many decimals, rounded half away from zero.
func decimal(n int64, decimals int) string { return digits(big.NewRat(n, nano).FloatString(decimals)) }

// rounded writes an amount for overviews: with two decimals, or more below 0.01, so that a small
// amount never looks like none.
func rounded(n int64) string {
	switch size := max(n, -n); {
	case size >= cent || n == 0:
		return decimal(n, 2)
	case size >= cent/100:
		return decimal(n, 4)
	}
	return money.Number(money.USD, n)
}

func withDollar(number string) string { return strings.Replace("$"+number, "$-", "−$", 1) }
func withJoule(number string) string {
	return strings.Replace(number, "-", "−", 1) + noBreakSpace + "JOULE"
}

// usd writes dollars for overviews, whose columns have no room for the digits of a job's first second.
func usd(nusd int64) string {
	if nusd > 0 && nusd < cent/100 {
		return "<$0.0001"
	}
	return withDollar(rounded(nusd))
}

func joule(nj int64) string      { return withJoule(strings.TrimSuffix(rounded(nj), ".00")) }
func exactUSD(nusd int64) string { return withDollar(digits(money.Number(money.USD, nusd))) }
func exactJoule(nj int64) string { return withJoule(digits(money.Number(money.Joule, nj))) }

// allDigits writes all nine decimals, so that a bill's columns line up.
func allDigits(n int64) string { return decimal(n, money.Decimals) }

// Dollars writes an amount on a bill: in cents, or with all digits if the visitor has asked for them.
func (v *visit) Dollars(n int64) string {
	switch {
	case v.Field("exact") != "":
		return allDigits(n)
	case n > 0 && n < cent/2:
		return "<0.01"
	}
	return decimal(n, 2)
}

func amount(c joulev1.Currency, n int64) string {
	if c == joulev1.Currency_CURRENCY_JOULE {
		return joule(n)
	}
	return usd(n)
}

func exact(c joulev1.Currency, n int64) string {
	if c == joulev1.Currency_CURRENCY_JOULE {
		return exactJoule(n)
	}
	return exactUSD(n)
}

// worth writes JOULE in dollars at a rate, or as JOULE where that isn't possible.
func worth(nj, nusdPerJoule int64) string {
	nusd := new(big.Int).Mul(big.NewInt(nj), big.NewInt(nusdPerJoule))
	nusd.Quo(nusd, big.NewInt(nano))
	if nusdPerJoule == 0 || !nusd.IsInt64() {
		return joule(nj)
	}
	return usd(nusd.Int64())
}

// count writes a number with the singular or the plural: "1 task runs", "2 tasks run".
func count(n any, one, several string) string {
	if digits(n) == "1" {
		return "1 " + one
	}
	return digits(n) + " " + several
}

func moment(unixMs int64) string { return time.UnixMilli(unixMs).UTC().Format("2 Jan 2006, 15:04") }

// periodName writes a report's day or month in words.
func periodName(period string) string {
	if t, err := time.Parse(time.DateOnly, period); err == nil {
		return t.Format("Mon, 2 Jan 2006")
	}
	if t, err := time.Parse(monthLayout, period); err == nil {
		return t.Format("January 2006")
	}
	return period
}

// Until completes "enough ...", more exactly the nearer the end is.
func (v *visit) Until(unixMs int64) string {
	const day = 24 * time.Hour
	end := time.UnixMilli(unixMs).UTC()
	switch left := end.Sub(v.Now); {
	case left < time.Hour:
		return "for " + count(max(int(left.Round(time.Minute).Minutes()), 0), "minute", "minutes")
	case left < 2*day:
		return "for " + count(int(left.Round(time.Hour).Hours()), "hour", "hours")
	case left < 365*day:
		return end.Format("until Monday, 2" + noBreakSpace + "January")
	}
	return "for more than a year"
}

func upToTwoDecimals(x float64) string {
	return digits(strconv.FormatFloat(math.Round(x*100)/100, 'f', -1, 64))
}

func cores(milli uint32) string { return upToTwoDecimals(float64(milli) / 1000) }
func gib(mib uint32) string     { return upToTwoDecimals(float64(mib) / 1024) }

// processors writes the cores and the GPU that a task uses, as far as its host has said.
func processors(r *joulev1.TaskReading) string {
	var parts []string
	if r.MilliCores != nil {
		parts = append(parts, fmt.Sprintf("%.2f cores", float64(*r.MilliCores)/1000))
	}
	if r.GpuBusyPercent != nil {
		parts = append(parts, fmt.Sprintf("%d%% GPU", *r.GpuBusyPercent))
	}
	return strings.Join(parts, ", ")
}

func memory(t *joulev1.TaskMetrics) string {
	if t.Reading.MemoryBytes == nil {
		return ""
	}
	return digits((*t.Reading.MemoryBytes+1<<20-1)>>20) + " of " + digits(t.MemoryMib) + " MiB"
}

// mainPrice writes the hourly price by which people compare hosts.
func mainPrice(h *joulev1.HostSummary) string {
	switch p := h.Offer; {
	case p == nil:
		return "no offer"
	case len(h.GpuPrices.GetModels()) > 0: // no model costs more than the offer says
		return "up to " + exactUSD(p.GpuNusdPerHour) + " a GPU"
	case p.GpuNusdPerHour > 0:
		return exactUSD(p.GpuNusdPerHour) + " a GPU"
	case p.CpuNusdPerHour > p.BaseNusdPerHour:
		return exactUSD(p.CpuNusdPerHour) + " a core"
	default:
		return exactUSD(p.BaseNusdPerHour) + " a task"
	}
}

// priceUnit says what the price of a dimension is for.
func priceUnit(name string) string {
	for _, d := range dimension.Table {
		if d.Name == name && d.Unit.Counter {
			return "per " + d.Item
		} else if d.Name == name {
			return "per " + d.Item + ", an hour"
		}
	}
	return ""
}

// tone is a severity's class in the style sheet.
func tone(s joulev1.Severity) string {
	return strings.ToLower(strings.TrimPrefix(s.String(), "SEVERITY_"))
}

// sentence gives one of the API's messages a capital and a full stop.
func sentence(text string) string {
	if text != "" && 'a' <= text[0] && text[0] <= 'z' {
		text = strings.ToUpper(text[:1]) + text[1:]
	}
	return strings.TrimSuffix(text, ".") + "."
}

// span is a stretch of prose or of code.
type span struct {
	Text string
	Code bool
}

// withCode splits text at its backticks.
func withCode(text string) (spans []span) {
	for i, part := range strings.Split(text, "`") {
		spans = append(spans, span{part, i%2 == 1})
	}
	return spans
}

// some lists the first names and counts the rest.
func some(names []string) string {
	if len(names) <= namesInAList+1 {
		return strings.Join(names, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(names[:namesInAList], ", "), len(names)-namesInAList)
}
