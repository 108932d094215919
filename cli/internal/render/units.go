package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/money"
)

// RoleOf prints a person's role.
func RoleOf(p *joulev1.Person) string { return strings.TrimSpace(p.GetRole() + " " + p.GetSubject()) }

// OwedWords describes earnings that are not paid yet, and what they wait for.
func OwedWords(nusd int64, waitsFor string) string {
	until := map[string]string{"treasury": "once the treasury has JOULE", "rate": "once there is a valid exchange rate again"}[waitsFor]
	if until == "" {
		until = "later: `joule rate show` says what it waits for"
	}
	return fmt.Sprintf("%s earned, to be paid %s", Amount(USD, nusd), until)
}

// LeaseOrNone prints a lease's id, or a dash for none.
func LeaseOrNone(id uint64) string {
	if id == 0 {
		return "-"
	}
	return LeaseName(id)
}

// SumsVerdict says whether all balances sum to zero, as they always must.
func SumsVerdict(usdSum, jouleSum int64) string {
	if usdSum != 0 || jouleSum != 0 {
		return "NOT ZERO"
	}
	return "both zero"
}

// IDName prints the number of a withdrawal, fine or similar object.
func IDName(id uint32) string { return fmt.Sprint(id) }

// BytesShown is a number of bytes as people read it: "98.8 GB".
func BytesShown(n uint64) string {
	v, unit := float64(n), "B"
	for _, next := range []string{"kB", "MB", "GB", "TB"} {
		if v < 1000 {
			break
		}
		v, unit = v/1000, next
	}
	if unit == "B" {
		return fmt.Sprintf("%d B", n)
	}
	return fmt.Sprintf("%.1f %s", v, unit)
}

// USD and Joule are the API's currencies.
const (
	USD   = joulev1.Currency_CURRENCY_USD
	Joule = joulev1.Currency_CURRENCY_JOULE
)

// units names the fields of results in JSON: the API's names, with the unit
// where an amount's unit depends on a currency. asked is the currency of
// amounts whose message names none.
func units(asked joulev1.Currency) namer {
	return func(parent protoreflect.Message, field protoreflect.FieldDescriptor) string {
		name := string(field.Name())
		beside := field.ContainingMessage().Fields().ByName("currency")
		if beside != nil && slices.Contains(inCurrency, name) {
			return withUnit(name, joulev1.Currency(parent.Get(beside).Enum()))
		}
		switch field.FullName() {
		case "joule.v1.ServiceLoad.answers": // only in a gateway's report
			return ""
		case "joule.v1.Lease.hold", "joule.v1.Lease.refunded":
			return withUnit(name, PayIn(parent.Interface().(*joulev1.Lease)))
		case "joule.v1.CustomerSummary.left", "joule.v1.CustomerSummary.held":
			return withUnit(name, parent.Interface().(*joulev1.CustomerSummary).GetPayIn())
		case "joule.v1.PriceComparison.own", "joule.v1.PriceComparison.lowest", "joule.v1.PriceComparison.median", "joule.v1.PriceComparison.highest":
			return withUnit(name, USD)
		case "joule.v1.DepositResponse.balance", "joule.v1.WithdrawResponse.balance", "joule.v1.TopUpLeaseResponse.hold":
			return withUnit(name, asked)
		case "joule.v1.GetBillResponse.Proof.usd_sum", "joule.v1.GetStatusResponse.usd_sum":
			return withUnit(name, USD)
		case "joule.v1.GetBillResponse.Proof.joule_sum", "joule.v1.GetStatusResponse.joule_sum":
			return withUnit(name, Joule)
		}
		return name
	}
}

// inCurrency are the fields that hold an amount of the currency beside them.
var inCurrency = []string{"amount", "balance", "opening", "closing", "before", "after", "corrected"}

// withUnit appends the unit to a name; without a currency there is no amount.
func withUnit(name string, c joulev1.Currency) string {
	switch c {
	case USD:
		return name + "_" + money.USD.Suffix()
	case Joule:
		return name + "_" + money.Joule.Suffix()
	}
	return ""
}

// PayIn is the currency of a lease's hold.
func PayIn(l *joulev1.Lease) joulev1.Currency {
	if l.GetPayIn() == Joule {
		return Joule
	}
	return USD
}

// Amount prints n in a currency of the API, with its unit.
func Amount(c joulev1.Currency, n int64) string {
	switch c {
	case USD:
		return money.Format(money.USD, n)
	case Joule:
		return money.Format(money.Joule, n)
	}
	return fmt.Sprintf("%d of currency %d", n, c)
}

// USDNumber prints nanodollars as USD, without the unit.
func USDNumber(n int64) string { return money.Number(money.USD, n) }

// JouleNumber prints billionths of a JOULE as JOULE, without the unit.
func JouleNumber(n int64) string { return money.Number(money.Joule, n) }

// Moment prints Unix milliseconds, "-" for none.
func Moment(unixMs int64) string {
	if unixMs == 0 {
		return "-"
	}
	return time.UnixMilli(unixMs).UTC().Format("2006-01-02T15:04:05.000Z")
}

// Count prints n things: "1 lease", "2 leases".
func Count[N int | uint64](n N, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}

// LeaseName is a lease's id as people write it.
func LeaseName(id uint64) string { return fmt.Sprintf("L%d", id) }

// RateName is a rate's id, "-" for none.
func RateName(id uint32) string {
	if id == 0 {
		return "-"
	}
	return fmt.Sprintf("%d", id)
}

// Prices prints the dimensions that cost something, USD per hour.
func Prices(p *joulev1.Prices) string {
	if p == nil {
		return "-"
	}
	var parts []string
	for i, nusd := range p.Vector() {
		if nusd != 0 {
			parts = append(parts, PriceText(i, nusd))
		}
	}
	if len(parts) == 0 {
		return "free"
	}
	return strings.Join(parts, ", ")
}

// PriceText prints the price of dimension i, with its unit if that isn't the hour.
func PriceText(i int, nusd int64) string {
	d := &dimension.Table[i]
	if d.Unit.Counter {
		return d.Name + " " + USDNumber(nusd) + "/" + d.Item
	}
	return d.Name + " " + USDNumber(nusd)
}
