package billing

import (
	"io"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/csvtext"
)

func balancesReportCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "balances", Usage: "list each account's opening and closing balance",
		Description: "Omits accounts where both are zero. Example: joule report balances --month 2026-11",
		Flags:       reportFlags(), Run: frame.WithCSV(reportBalances),
	})
}

// balanceRow has exact decimals.
type balanceRow struct {
	Account  string `json:"account"`
	Currency string `json:"currency"`
	Opening  string `json:"opening"`
	Change   string `json:"change"`
	Closing  string `json:"closing"`
}

func newBalanceRow(name string, c joulev1.Currency, opening, closing int64) balanceRow {
	r := balanceRow{Account: name}
	r.Opening, r.Currency = accountAmount(c, opening)
	r.Change, _ = accountAmount(c, closing-opening)
	r.Closing, _ = accountAmount(c, closing)
	return r
}

func reportBalances(in *frame.Invocation) error {
	period, err := readDays(in)
	if err != nil {
		return err
	}
	if period.from > time.Now().UnixMilli() {
		return frame.Invalidf("", "--month, --from: %s hasn't begun in UTC, so it has no opening balances", period.first())
	}
	rows, totals, err := balanceRows(in, period)
	if err != nil {
		return err
	}
	t := render.ReportTable([]string{"account", "currency"}, "OPENING", "CHANGE", "CLOSING")
	for _, r := range append(rows, totals...) {
		t.Row(r.Account, r.Currency, r.Opening, r.Change, r.Closing)
	}
	cells := [][]csvtext.Cell{csvtext.Texts("account", "currency", "opening", "change", "closing")}
	for _, r := range rows {
		cells = append(cells, append(csvtext.Texts(r.Account, r.Currency), csvtext.Number(r.Opening), csvtext.Number(r.Change), csvtext.Number(r.Closing)))
	}
	return in.ResultOrCSV(map[string]any{"rows": rows, "totals": totals}, cells, func(w io.Writer) error { return writeReport(w, "balances", period, t) })
}

// balanceRows ends a period that isn't over at the ledger's last command, so that all pages of
// accounts are of one moment.
func balanceRows(in *frame.Invocation, period days) (rows, totals []balanceRow, _ error) {
	before, err := accounts(in, &joulev1.ListAccountsRequest{AtUnixMs: max(period.from-1, 1)})
	if err != nil {
		return nil, nil, err
	}
	status, err := frame.Call(in, frame.Client.GetStatus, &joulev1.GetStatusRequest{})
	if err != nil {
		return nil, nil, err
	}
	end := status.GetLedgerUnixMs()
	if period.to != 0 {
		end = min(end, period.to-1)
	}
	after, err := accounts(in, &joulev1.ListAccountsRequest{AtUnixMs: end})
	if err != nil {
		return nil, nil, err
	}
	opening := map[uint32]int64{}
	for _, a := range before.GetAccounts() {
		opening[a.Id] = a.Balance
	}
	rows = []balanceRow{}
	for _, c := range []joulev1.Currency{render.USD, render.Joule} {
		var openings, closings int64
		for _, a := range after.GetAccounts() {
			if a.Currency == c && (a.Balance != 0 || opening[a.Id] != 0) {
				rows = append(rows, newBalanceRow(a.Name, c, opening[a.Id], a.Balance))
				openings, closings = openings+opening[a.Id], closings+a.Balance
			}
		}
		totals = append(totals, newBalanceRow("TOTAL", c, openings, closings))
	}
	return rows, totals, nil
}
