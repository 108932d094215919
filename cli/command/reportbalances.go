package command

import (
	"io"
	"time"

	"github.com/urfave/cli/v2"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/csvtext"
)

func (b *builder) balancesReport() *cli.Command {
	return b.command(leaf{
		name: "balances", usage: "list each account's balance at the start and at the end",
		description: "Accounts that are empty at both are left out. Example: joule report balances --month 2026-11",
		flags:       reportFlags(), run: withCSV(reportBalances),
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

func reportBalances(in *invocation) error {
	period, err := in.days()
	if err != nil {
		return err
	}
	if period.from > time.Now().UnixMilli() {
		return invalid("", "--month, --from: %s hasn't begun in UTC, so it has no opening balances", period.first())
	}
	rows, totals, err := in.balanceRows(period)
	if err != nil {
		return err
	}
	t := reportTable([]string{"account", "currency"}, "OPENING", "CHANGE", "CLOSING")
	for _, r := range append(rows, totals...) {
		t.Row(r.Account, r.Currency, r.Opening, r.Change, r.Closing)
	}
	cells := [][]csvtext.Cell{csvtext.Texts("account", "currency", "opening", "change", "closing")}
	for _, r := range rows {
		cells = append(cells, append(csvtext.Texts(r.Account, r.Currency), csvtext.Number(r.Opening), csvtext.Number(r.Change), csvtext.Number(r.Closing)))
	}
	return in.resultOrCSV(map[string]any{"rows": rows, "totals": totals}, cells, func(w io.Writer) error { return writeReport(w, "balances", period, t) })
}

// balanceRows ends a period that isn't over at the ledger's last command, so that all pages of
// accounts are of one moment.
func (in *invocation) balanceRows(period days) (rows, totals []balanceRow, _ error) {
	before, err := in.accounts(&joulev1.ListAccountsRequest{AtUnixMs: max(period.from-1, 1)})
	if err != nil {
		return nil, nil, err
	}
	status, err := call(in, Client.GetStatus, &joulev1.GetStatusRequest{})
	if err != nil {
		return nil, nil, err
	}
	end := status.GetLedgerUnixMs()
	if period.to != 0 {
		end = min(end, period.to-1)
	}
	after, err := in.accounts(&joulev1.ListAccountsRequest{AtUnixMs: end})
	if err != nil {
		return nil, nil, err
	}
	opening := map[uint32]int64{}
	for _, a := range before.GetAccounts() {
		opening[a.Id] = a.Balance
	}
	rows = []balanceRow{}
	for _, c := range []joulev1.Currency{usd, joule} {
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
