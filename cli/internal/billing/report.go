package billing

import (
	"fmt"
	"io"
	"math/big"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/csvtext"
	"github.com/joulecloud/joule/settlement/dimension"
)

func reportCommand(b *frame.Builder) *cli.Command {
	return frame.Group("report", "print monthly accounting reports as a table, JSON or CSV",
		sumsCommand(b, sumsReport{name: "revenue", usage: "report charges, earnings and fees", by: "customer",
			example: "report revenue --month 2026-11 --by customer,day --csv",
			columns: []sumColumn{chargedUSD, earnedUSD, feeUSD, paidJoule, feeJoule, refundedUSD, refundedJoule, takenBackJoule}}),
		sumsCommand(b, sumsReport{name: "usage", usage: "report resource usage", by: "customer", example: "report usage --month 2026-11 --by host", columns: usageColumns()}),
		paymentsReportCommand(b, depositsReport), paymentsReportCommand(b, payoutsReport), balancesReportCommand(b))
}

func spendCommand(b *frame.Builder) *cli.Command {
	return sumsCommand(b, sumsReport{name: "spend", usage: "show a customer's spending by day or job", party: "customer", by: "day", example: "spend --by job --month 2026-11",
		columns: []sumColumn{taskHours, chargedUSD, chargedJoule, refundedUSD, refundedJoule}})
}

func earningsCommand(b *frame.Builder) *cli.Command {
	return sumsCommand(b, sumsReport{name: "earnings", usage: "show a supplier's earnings by day, host or job", party: "supplier", by: "day", example: "earnings --by host --month 2026-11",
		columns: []sumColumn{taskHours, earnedUSD, paidJoule, takenBackJoule}})
}

// sumsReport is a command that prints some columns of GetReport.
type sumsReport struct {
	name, usage, example string
	party                string // the filter that is its argument; "": none
	by                   string // by default
	columns              []sumColumn
}

type sumColumn struct {
	title  string
	value  func(*joulev1.ReportSums) int64
	format func(int64) string
	rare   bool // left out if it is 0 in every row
}

var (
	chargedUSD     = sumColumn{"CHARGED USD", (*joulev1.ReportSums).GetChargedNusd, render.USDNumber, false}
	earnedUSD      = sumColumn{"EARNED USD", (*joulev1.ReportSums).GetEarnedNusd, render.USDNumber, false}
	feeUSD         = sumColumn{"FEE USD", (*joulev1.ReportSums).GetFeeNusd, render.USDNumber, false}
	refundedUSD    = sumColumn{"REFUNDED USD", (*joulev1.ReportSums).GetRefundedNusd, render.USDNumber, true}
	chargedJoule   = sumColumn{"IN JOULE", (*joulev1.ReportSums).GetChargedNj, render.JouleNumber, true}
	paidJoule      = sumColumn{"PAID JOULE", (*joulev1.ReportSums).GetPaidNj, render.JouleNumber, false}
	feeJoule       = sumColumn{"FEE JOULE", (*joulev1.ReportSums).GetFeeNj, render.JouleNumber, false}
	refundedJoule  = sumColumn{"REFUNDED JOULE", (*joulev1.ReportSums).GetRefundedNj, render.JouleNumber, true}
	takenBackJoule = sumColumn{"TAKEN BACK JOULE", (*joulev1.ReportSums).GetTakenBackNj, render.JouleNumber, true}
	taskHours      = usageColumn(dimension.Base)
)

// usageColumn shows a dimension in the unit that its price is for.
func usageColumn(i int) sumColumn {
	d, unit := &dimension.Table[i], "HOURS"
	if d.Unit.Counter {
		unit = d.Item
	} else if strings.HasPrefix(d.Item, "GiB") {
		unit = "GiB·HOURS"
	}
	return sumColumn{
		title: strings.ToUpper(d.Total) + " " + unit, rare: i >= dimension.Core,
		value:  func(s *joulev1.ReportSums) int64 { return int64(s.GetUsage().Vector()[i]) },
		format: func(n int64) string { return big.NewRat(n, int64(d.Unit.PerPrice)).FloatString(3) },
	}
}

func usageColumns() []sumColumn {
	columns := []sumColumn{{"NEW LEASES", func(s *joulev1.ReportSums) int64 { return int64(s.GetLeases()) }, func(n int64) string { return fmt.Sprint(n) }, false}}
	for i := range dimension.Count {
		columns = append(columns, usageColumn(i))
	}
	return append(columns, sumColumn{"STANDBY HOURS", func(s *joulev1.ReportSums) int64 { return int64(s.GetStandbyMs()) }, taskHours.format, true})
}

var reportFilters = []string{"customer", "job", "supplier", "host"}

func sumsCommand(b *frame.Builder, r sumsReport) *cli.Command {
	l := frame.Leaf{Name: r.name, Usage: r.usage, Description: "Example: joule " + r.example, Run: frame.WithCSV(r.run)}
	flags := []cli.Flag{&cli.StringFlag{Name: "by", Value: r.by, Usage: "group by this `LIST` of day, month, customer, job (or service), supplier, host"}}
	for _, name := range reportFilters {
		if name == r.party {
			l.Args = []string{"[" + strings.ToUpper(name) + "]"}
			l.Description = fmt.Sprintf("A %s can omit its own name; an operator who omits the name sees everyone. %s", name, l.Description)
		} else {
			flags = append(flags, filterFlag(name))
		}
	}
	l.Flags = reportFlags(flags...)
	return b.Command(l)
}

func filterFlag(name string) cli.Flag {
	return &cli.StringFlag{Name: name, Usage: "only the " + name + " with this `NAME`"}
}

// filter reads a filterFlag. An empty one, as an unset variable gives, must not mean everybody.
func filter(in *frame.Invocation, name string) (string, error) {
	if !in.CLI.IsSet(name) {
		return "", nil
	}
	return in.Required(name)
}

// splitBy reads --by.
func splitBy(in *frame.Invocation, allowed ...string) (by []string, _ error) {
	for name := range strings.SplitSeq(in.CLI.String("by"), ",") {
		name = strings.ToLower(strings.TrimSpace(name))
		if name == "service" || name == "app" { // each is a job
			name = "job"
		}
		if !slices.Contains(allowed, name) || slices.Contains(by, name) {
			return nil, frame.Invalidf("", "--by: must be some of %s, each once (got %q)", strings.Join(allowed, ", "), frame.Short(in.CLI.String("by")))
		}
		by = append(by, name)
	}
	return by, nil
}

func (r sumsReport) run(in *frame.Invocation) error {
	period, err := readDays(in)
	if err != nil {
		return err
	}
	req := &joulev1.GetReportRequest{FirstDay: period.first(), LastDay: period.last()}
	if req.By, err = splitBy(in, append([]string{"day", "month"}, reportFilters...)...); err != nil {
		return err
	}
	for i, field := range []*string{&req.Customer, &req.Job, &req.Supplier, &req.Host} {
		if reportFilters[i] == r.party {
			*field = in.Arg(0)
		} else if *field, err = filter(in, reportFilters[i]); err != nil {
			return err
		}
	}
	resp, err := frame.Call(in, frame.Client.GetReport, req)
	if err != nil {
		return err
	}
	var asJSON proto.Message = resp
	var funds *joulev1.SupplierFunds
	if r.party == "supplier" && !in.CLI.IsSet("csv") {
		if funds, err = supplierFunds(in, req.Supplier); err != nil {
			return err
		}
		asJSON = &joulev1.Earnings{Rows: resp.Rows, Total: resp.Total, Funds: funds}
	}
	return in.ResultOrCSV(render.JSON(asJSON, 0), csvtext.ReportRows(req.By, resp), func(w io.Writer) error {
		if err := writeReport(w, r.name, period, r.table(req.By, resp)); err != nil {
			return err
		}
		return writeFunds(w, funds)
	})
}

func (r sumsReport) table(by []string, resp *joulev1.GetReportResponse) *output.Table {
	rows := resp.GetRows()
	otherCustomer := func(row *joulev1.ReportRow) bool { return row.Customer != rows[0].Customer }
	if i := slices.Index(by, "job"); i >= 0 && !slices.Contains(by, "customer") && slices.ContainsFunc(rows, otherCustomer) {
		by = slices.Insert(slices.Clone(by), i, "customer") // their jobs may have the same names
	}
	shown := slices.DeleteFunc(slices.Clone(r.columns), func(c sumColumn) bool {
		return c.rare && !slices.ContainsFunc(rows, func(row *joulev1.ReportRow) bool { return c.value(row.Sums) != 0 })
	})
	var titles []string
	for _, c := range shown {
		titles = append(titles, c.title)
	}
	t := render.ReportTable(by, titles...)
	add := func(cells []string, s *joulev1.ReportSums) {
		for _, c := range shown {
			cells = append(cells, c.format(c.value(s)))
		}
		t.Row(cells...)
	}
	for _, row := range rows {
		add(csvtext.ReportLabels(by, row), row.Sums)
	}
	if len(rows) > 0 {
		add(totalLabels(len(by)), resp.GetTotal())
	}
	return t
}

func totalLabels(n int) []string { return append([]string{"TOTAL"}, make([]string, n-1)...) }

// writeReport names the period above the table, since it may be a default.
func writeReport(w io.Writer, what string, period days, t *output.Table) error {
	if t.Empty() {
		what = "no " + what
	}
	if _, err := fmt.Fprintf(w, "%s %s (UTC)\n", what, period); err != nil {
		return err
	}
	return t.Write(w)
}
