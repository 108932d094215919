package billing

import (
	"fmt"
	"io"
	"math"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func balanceCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "balance", Usage: "show balances, now or at an earlier time", Args: []string{"[NAME]"},
		Description: "NAME is an account (customer/acme, treasury), or a customer or supplier (acme). Without NAME, shows every account. " +
			"Example: joule balance acme --at 2026-11-01T12:00:00Z",
		Flags: []cli.Flag{&cli.StringFlag{Name: "at", Usage: "show balances as of this `TIME`, inclusive: a date (2026-11-01, meaning 00:00 UTC) or an RFC 3339 timestamp"}},

		NotFound: frame.HintAccounts, Run: balance,
	})
}

func balance(in *frame.Invocation) error {
	at, _, err := in.TimeFlag("at")
	if err != nil {
		return err
	}
	all, err := accounts(in, &joulev1.ListAccountsRequest{Name: in.Arg(0), AtUnixMs: at})
	if err != nil {
		return err
	}
	return in.Result(all, 0, func(w io.Writer) error {
		if len(all.GetAccounts()) == 0 {
			_, err := fmt.Fprintln(w, "no accounts at that time")
			return err
		}
		if err := accountTable(all.GetAccounts(), "").Write(w); err != nil {
			return err
		}
		for _, a := range all.GetAccounts() {
			if err := writeOwed(w, a.GetName(), a.GetOwedNusd(), ""); err != nil {
				return err
			}
		}
		return nil
	})
}

// writeOwed says what a supplier has earned and not got yet, if anything.
func writeOwed(w io.Writer, account string, nusd int64, waitsFor string) error {
	if nusd == 0 {
		return nil
	}
	_, err := fmt.Fprintln(w, output.Clean(fmt.Sprintf("%s: %s", account, render.OwedWords(nusd, waitsFor))))
	return err
}

// accounts gets every page of accounts.
func accounts(in *frame.Invocation, req *joulev1.ListAccountsRequest) (*joulev1.ListAccountsResponse, error) {
	all := &joulev1.ListAccountsResponse{}
	for {
		resp, err := frame.Call(in, frame.Client.ListAccounts, req)
		if err != nil {
			return nil, err
		}
		all.Accounts = append(all.Accounts, resp.GetAccounts()...)
		if !resp.GetMore() || len(resp.GetAccounts()) == 0 {
			return all, nil
		}
		req.AfterId = resp.GetAccounts()[len(resp.GetAccounts())-1].GetId()
	}
}

// accountAmount prints a balance and its currency apart, for a table.
func accountAmount(c joulev1.Currency, n int64) (number, unit string) {
	number, unit, _ = strings.Cut(render.Amount(c, n), " ")
	return number, unit
}

func trimPrefix(name, prefix string) string { return strings.TrimPrefix(name, prefix) }

func statementCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "statement", Slow: "reading the journal", OwnParty: true, Usage: "list the transactions of an account, a customer or a supplier", Args: []string{"ACCOUNT"},
		Description: "ACCOUNT is a full account name, such as customer/acme, or a customer or supplier, which selects all its accounts. " +
			frame.PeriodHelp + "Example: joule statement west-dc --from 2026-11-01 --to 2026-11-30",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "currency", Usage: "only balances in this `CURRENCY`: usd or joule"},
			frame.FromFlag("entries"), frame.ToFlag(),
			&cli.StringFlag{Name: "after", Value: "0", Usage: "only entries after the one with this sequence `NUMBER`"},
			&cli.StringFlag{Name: "limit", Value: "1000", Usage: "at most this `NUMBER` of entries, up to 10000"},
		},
		NotFound: frame.HintAccounts,
		Run:      statement,
	})
}

func statement(in *frame.Invocation) error {
	req := &joulev1.GetStatementRequest{Account: in.Arg(0)}
	var err error
	if in.CLI.IsSet("currency") {
		if req.Currency, _, err = in.CurrencyFlag("currency"); err != nil {
			return err
		}
	}
	if req.FromUnixMs, req.ToUnixMs, err = in.Period(); err != nil {
		return err
	}
	if req.AfterSeq, err = frame.ParseUint("--after", in.CLI.String("after"), 0, math.MaxInt64); err != nil {
		return err
	}
	limit, err := frame.ParseUint("--limit", in.CLI.String("limit"), 1, frame.PageMax)
	if err != nil {
		return err
	}
	req.PageSize = uint32(limit)
	resp, err := frame.Call(in, frame.Client.GetStatement, req)
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error { return writeStatement(w, resp) })
	if err == nil && resp.GetMore() && len(resp.GetEntries()) > 0 {
		last := resp.GetEntries()[len(resp.GetEntries())-1]
		err = in.Incomplete("there are more entries: --after %d shows them", last.GetSeq())
	}
	return err
}

// writeStatement prints the entries from the accounts' side, each with the
// balance that it leads to: what an account paid is negative.
func writeStatement(w io.Writer, s *joulev1.GetStatementResponse) error {
	type key struct {
		name     string
		currency joulev1.Currency
	}
	running := map[key]int64{}
	for _, a := range s.GetAccounts() {
		running[key{a.GetName(), a.GetCurrency()}] = a.GetOpening()
	}
	t := output.NewTable(output.Column{Title: "SEQ", Align: output.Right}, output.Column{Title: "TIME"},
		output.Column{Title: "REASON"}, output.Column{Title: "ACCOUNT"}, output.Column{Title: "WITH"},
		output.Column{Title: "AMOUNT", Align: output.Point}, output.Column{Title: "BALANCE", Align: output.Point},
		output.Column{Title: "CURRENCY"}, output.Column{Title: "LEASE"}, output.Column{Title: "RATE"}, output.Column{Title: "REF"})
	for _, e := range s.GetEntries() {
		if e.GetCurrency() == joulev1.Currency_CURRENCY_UNSPECIFIED { // a fact: it moves nothing
			t.Row(fmt.Sprint(e.GetSeq()), render.Moment(e.GetUnixMs()), e.GetKind(), "-", "-", "", "", "",
				render.LeaseOrNone(e.GetLeaseId()), render.RateName(e.GetRateId()), e.GetText())
			continue
		}
		for _, side := range []struct {
			account, with string
			n             int64
		}{{e.GetDebit(), e.GetCredit(), -e.GetAmount()}, {e.GetCredit(), e.GetDebit(), e.GetAmount()}} {
			k := key{side.account, e.GetCurrency()}
			before, ours := running[k]
			if !ours {
				continue
			}
			running[k] = before + side.n
			number, unit := accountAmount(e.GetCurrency(), side.n)
			balance, _ := accountAmount(e.GetCurrency(), running[k])
			t.Row(fmt.Sprint(e.GetSeq()), render.Moment(e.GetUnixMs()), e.GetReason(), side.account, side.with, number, balance, unit,
				render.LeaseOrNone(e.GetLeaseId()), render.RateName(e.GetRateId()), e.GetRef())
		}
	}
	if err := t.Write(w); err != nil {
		return err
	}
	for _, a := range s.GetAccounts() {
		c := a.GetCurrency()
		line := fmt.Sprintf("%s: from %s to %s", a.GetName(), render.Amount(c, a.GetOpening()), render.Amount(c, a.GetClosing()))
		if a.GetBalance() != a.GetClosing() {
			line += ", now " + render.Amount(c, a.GetBalance())
		}
		if _, err := fmt.Fprintln(w, output.Clean(line)); err != nil {
			return err
		}
		if err := writeOwed(w, a.GetName(), a.GetOwedNusd(), s.GetOwedWaitsFor()); err != nil {
			return err
		}
	}
	return nil
}

// entryTable shows journal entries as they are, facts in words.
func entryTable(entries []*joulev1.JournalEntry) *output.Table {
	t := output.NewTable(output.Column{Title: "SEQ", Align: output.Right}, output.Column{Title: "TIME"},
		output.Column{Title: "ENTRY"}, output.Column{Title: "DETAIL"})
	for _, e := range entries {
		kind, detail := e.GetKind(), e.GetText()
		if e.GetCurrency() != joulev1.Currency_CURRENCY_UNSPECIFIED {
			kind = e.GetReason()
			detail = fmt.Sprintf("%s from %s to %s", render.Amount(e.GetCurrency(), e.GetAmount()), e.GetDebit(), e.GetCredit())
			if e.GetRateId() != 0 {
				detail += fmt.Sprintf(" at rate %d", e.GetRateId())
			}
		}
		t.Row(fmt.Sprint(e.GetSeq()), render.Moment(e.GetUnixMs()), kind, detail)
	}
	return t
}
