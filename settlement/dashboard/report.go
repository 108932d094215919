package dashboard

import (
	"cmp"
	"mime"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/csvtext"
)

const (
	reportGroups      = 500 // in a table; a CSV file has all
	reportDailyGroups = 20  // the same where each has a row for every day
)

func (v *visit) today() string { return v.Now.Format(time.DateOnly) }

// lastDays returns the first and last day of a chart.
func (v *visit) lastDays() (first, last string) {
	return v.Now.AddDate(0, 0, 1-chartDays).Format(time.DateOnly), v.today()
}

// month reads "2026-12" and returns the month's first moment.
func (v *visit) month(text string) time.Time {
	t, err := time.Parse(monthLayout, text)
	if err != nil {
		v.fail(connect.CodeInvalidArgument, "month: want a month such as %s, got %.40q", v.Now.Format(monthLayout), text)
	}
	return t
}

func daysOf(month time.Time) (first, last string) {
	return month.Format(time.DateOnly), month.AddDate(0, 1, -1).Format(time.DateOnly)
}

// Share returns the dollars that matter on this page: a supplier's earnings, otherwise the charges.
func (v *visit) Share(s *joulev1.ReportSums) int64 {
	if v.Supplier != "" {
		return s.GetEarnedNusd()
	}
	return s.GetChargedNusd()
}

func (v *visit) reportTitle() string {
	switch {
	case v.Customer != "":
		return "Spend"
	case v.Supplier != "":
		return "Earnings"
	}
	return "Money"
}

// reportURL returns the address of a chart's figures.
func (v *visit) reportURL(req *joulev1.GetReportRequest) string {
	base, query := "", url.Values{"by": {strings.Join(req.By, ",")}}
	if v.Customer != "" {
		base = customerURL(v.Customer)
	} else if v.Supplier != "" {
		base = supplierURL(v.Supplier)
	}
	if req.Job != "" {
		query.Set("job", req.Job)
	}
	if req.Host != "" {
		query.Set("host", req.Host)
	}
	return base + "/report?" + query.Encode()
}

// column is a table's column of money, by the name of a job, host, customer or supplier.
type column struct {
	Total    *joulev1.ReportSums // nil: the report failed
	Rows     []*joulev1.ReportRow
	byName   map[string]int64
	complete bool // a name that is missing has no charges
}

// Of returns the cell of a name.
func (c *column) Of(name string) string {
	if nusd, ok := c.byName[name]; ok || c.complete {
		return usd(nusd)
	}
	return "–"
}

// columns has today's money and this month's.
type columns struct{ Today, Month *column }

func (v *visit) columns(by string) columns {
	const namesMax = 1000
	read := func(firstDay string) *column {
		report, _ := attempt(v, v.api.GetReport, &joulev1.GetReportRequest{Customer: v.Customer, Supplier: v.Supplier, FirstDay: firstDay, By: []string{by}, Top: namesMax})
		c := &column{Total: report.GetTotal(), Rows: report.GetRows(), byName: map[string]int64{}, complete: report != nil}
		for _, row := range c.Rows {
			nusd := row.Sums.ChargedNusd
			if by == "host" || by == "supplier" {
				nusd = row.Sums.EarnedNusd
			}
			c.byName[cmp.Or(row.Job, row.Host, row.Customer, row.Supplier)], c.complete = nusd, c.complete && !row.Others
		}
		return c
	}
	return columns{read(v.today()), read(v.Now.Format(monthLayout) + "-01")}
}

// reportPage shows a report as a table, or with "csv" in the query as a file.
func reportPage(v *visit) page {
	by := cmp.Or(v.Field("by"), "day")
	req := &joulev1.GetReportRequest{Customer: v.Customer, Supplier: v.Supplier, Job: v.r.Form.Get("job"), Host: v.Field("host"), By: strings.Split(by, ",")}
	req.FirstDay, req.LastDay = v.lastDays()
	if month := v.Field("month"); month != "" {
		req.FirstDay, req.LastDay = daysOf(v.month(month))
	}
	if dialect := v.Field("csv"); dialect != "" {
		return page{instead: v.reportFile(req, dialect)}
	}
	req.Top = reportGroups
	if slices.Contains(req.By, "day") {
		req.Top = reportDailyGroups
	}
	groupings := []string{"day", "customer", "job", "supplier", "host"}
	if v.Customer != "" {
		groupings = []string{"day", "job", "supplier"}
	} else if v.Supplier != "" {
		groupings = []string{"day", "host", "job"}
	}
	months := call(v, v.api.GetReport, &joulev1.GetReportRequest{Customer: v.Customer, Supplier: v.Supplier, By: []string{"month"}}).Rows
	slices.Reverse(months)
	report := call(v, v.api.GetReport, req)
	slices.SortStableFunc(report.Rows, func(a, b *joulev1.ReportRow) int { return cmp.Compare(b.Period, a.Period) })
	largest := int64(1)
	for _, row := range report.Rows {
		largest = max(largest, v.Share(row.Sums))
	}
	return page{template: "report", Title: v.reportTitle(), Section: v.reportTitle(), Live: true,
		data: data{"Request": req, "Report": report, "Largest": largest, "By": by, "Groupings": groupings, "Months": months}}
}

var csvDialects = map[string]csvtext.Dialect{"excel": csvtext.Excel, "excel-de": csvtext.ExcelDE}

func (v *visit) reportFile(req *joulev1.GetReportRequest, dialectName string) http.HandlerFunc {
	dialect, ok := csvDialects[dialectName]
	if !ok {
		v.fail(connect.CodeInvalidArgument, "csv: want excel or excel-de, got %.40q", dialectName)
	}
	report := call(v, v.api.GetReport, req)
	name := cmp.Or(v.Customer, v.Supplier, "joule") + "-" + req.FirstDay + "-to-" + req.LastDay + ".csv"
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/csv; charset=utf-8")
		w.Header().Set("Content-Disposition", mime.FormatMediaType("attachment", map[string]string{"filename": name}))
		_ = csvtext.Write(w, dialect, csvtext.ReportRows(req.By, report)) // the visitor may have left
	}
}
