package csvtext

import (
	"slices"
	"strconv"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/money"
)

// ReportRows returns a header and a report's rows, with every sum in full precision. by is
// the request's. There is no row for the total, so that a column's sum is the total.
func ReportRows(by []string, r *joulev1.GetReportResponse) [][]Cell {
	by = withOwner(withOwner(by, "job", "customer"), "host", "supplier")
	header := append(Texts(by...), Texts("charged_usd", "earned_usd", "fee_usd", "refunded_usd",
		"charged_joule", "paid_joule", "fee_joule", "refunded_joule", "taken_back_joule", "leases", "standby_ms")...)
	totals := new(joulev1.Totals).ProtoReflect().Descriptor().Fields()
	for i := range dimension.Count {
		header = append(header, Text(string(totals.Get(i).Name())))
	}
	rows := [][]Cell{header}
	for _, row := range r.GetRows() {
		cells, s := Texts(ReportLabels(by, row)...), row.GetSums()
		for _, n := range []int64{s.GetChargedNusd(), s.GetEarnedNusd(), s.GetFeeNusd(), s.GetRefundedNusd()} {
			cells = append(cells, Number(money.Number(money.USD, n)))
		}
		for _, n := range []int64{s.GetChargedNj(), s.GetPaidNj(), s.GetFeeNj(), s.GetRefundedNj(), s.GetTakenBackNj()} {
			cells = append(cells, Number(money.Number(money.Joule, n)))
		}
		usage := s.GetUsage().Vector()
		for _, n := range append([]uint64{s.GetLeases(), s.GetStandbyMs()}, usage[:]...) {
			cells = append(cells, Number(strconv.FormatUint(n, 10)))
		}
		rows = append(rows, cells)
	}
	return rows
}

// withOwner puts a column for the owner before that of a thing, unless there is one.
func withOwner(by []string, thing, owner string) []string {
	if i := slices.Index(by, thing); i >= 0 && !slices.Contains(by, owner) {
		return slices.Insert(slices.Clone(by), i, owner)
	}
	return by
}

// ReportLabels returns what a row has for each name in by.
func ReportLabels(by []string, row *joulev1.ReportRow) []string {
	labels := make([]string, len(by))
	for i, name := range by {
		switch {
		case name == "day", name == "month":
			labels[i] = row.Period
		case row.Others:
			labels[i] = "(others)"
		case name == "customer":
			labels[i] = row.Customer
		case name == "job":
			labels[i] = row.Job
		case name == "supplier":
			labels[i] = row.Supplier
		case name == "host":
			labels[i] = row.Host
		}
	}
	return labels
}
