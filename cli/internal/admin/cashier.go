package admin

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/cashier/bank"
	"github.com/joulecloud/joule/settlement/cashier/daemon"
	"github.com/joulecloud/joule/settlement/textfile"
)

const hintCashierStatus = "`joule cashier status` lists the payments that need a decision"

func cashierCommand(b *frame.Builder) *cli.Command {
	c := daemonCommand(b, b.Deps.RunCashier, frame.Leaf{Name: "cashier", Usage: "run the cashier, which records payments and pays withdrawals",
		Description: "Run `joule cashier status`, `import`, `compare`, `assign`, `retry`, `dismiss`, `confirm` and `fail` on the cashier's machine. " +
			"Example: joule cashier -config /etc/joule/cashier.hcl"}, "configuration `FILE` (required)")
	id := []string{"ID"}
	for _, l := range []frame.Leaf{
		{Name: "status", Usage: "show the providers, and payments that are open or need a decision", Run: cashierStatus},
		{Name: "import", Usage: "import bank statements (camt.053); duplicates are ignored", Args: []string{"FILE", "[FILE…]"}, Run: importStatements},
		{Name: "compare", Usage: "reconcile each provider's records with the ledger now", Run: compareProviders},
		{Name: "assign", Usage: "assign a held deposit to an account", Args: []string{"ID", "ACCOUNT"},
			Description: "Example: joule cashier assign bank:2026-11-30:4711 customer/acme",
			Run:         decide(cashier.Assign, func(in *frame.Invocation) (string, error) { return in.Arg(1), nil })},
		{Name: "retry", Usage: "retry a held payment", Args: id, Flags: []cli.Flag{frame.YesFlag("confirm that a payout hasn't been paid")},
			Run: decide(cashier.Retry, func(in *frame.Invocation) (string, error) {
				return "", in.Confirmed("a payout that was paid would be paid twice, and retrying %s", in.Arg(0))
			})},
		{Name: "dismiss", Usage: "dismiss a held payment or a discrepancy without recording anything", Args: id, Flags: []cli.Flag{frame.WhyFlag()},
			Run: decide(cashier.Dismiss, func(in *frame.Invocation) (string, error) { return in.Required("why") })},
		{Name: "confirm", Usage: "mark a payout as paid", Args: id,
			Flags: []cli.Flag{&cli.StringFlag{Name: "ref", Usage: "the payment's `REFERENCE` (required)"}},
			Run:   decide(cashier.Confirm, func(in *frame.Invocation) (string, error) { return in.Required("ref") })},
		{Name: "fail", Usage: "mark a payout as failed and return the money to the balance", Args: id, Flags: []cli.Flag{frame.WhyFlag(), frame.YesFlag("confirm that the payout can no longer be paid")},
			Run: decide(cashier.Fail, func(in *frame.Invocation) (string, error) {
				return in.ConfirmedWhy("if it is paid after all its owner has the money twice, and giving %s back", in.Arg(0))
			})},
	} {
		l.Flags = append(l.Flags, &cli.StringFlag{Name: "config", Value: "/etc/joule/cashier.hcl", Usage: "the cashier's configuration `FILE`"})
		c.Subcommands = append(c.Subcommands, b.Command(l))
	}
	return c
}

func askCashier[Req, Resp any](in *frame.Invocation, procedure daemon.Procedure[Req, Resp], req Req) (resp Resp, _ error) {
	path := in.CLI.String("config")
	if parent := in.CLI.Lineage()[1]; !in.CLI.IsSet("config") && parent.IsSet("config") {
		path = parent.String("config")
	}
	cfg, err := daemon.Load(path)
	if err != nil {
		return resp, frame.Invalid(err)
	}
	resp, err = procedure.Call(in.CLI.Context, cfg, req)
	if _, refused := errors.AsType[cashier.InputError](err); refused {
		return resp, frame.Invalid(err)
	} else if err != nil {
		return resp, frame.WithExitCode(frame.ExitUnavailable, err)
	}
	return resp, nil
}

func decide(action cashier.Action, value func(*frame.Invocation) (string, error)) func(*frame.Invocation) error {
	return func(in *frame.Invocation) error {
		text, err := value(in)
		if err != nil {
			return err
		}
		line, err := askCashier(in, daemon.Decide, cashier.Decision{ID: in.Arg(0), Action: action, Value: text})
		if err != nil {
			return err
		}
		if line.Held {
			return frame.Failf(frame.ExitConflict, "", "%s is held again: %s", line.ID, line.Note)
		}
		return in.Value(line, itemTable(line).Write)
	}
}

func titledTable(titles ...string) *output.Table {
	columns := make([]output.Column, len(titles))
	for i, title := range titles {
		columns[i].Title = title
	}
	return output.NewTable(columns...)
}

// writeBoth writes a table, and below it another unless that is empty.
func writeBoth(first, second *output.Table) func(io.Writer) error {
	return func(w io.Writer) error {
		if err := first.Write(w); err != nil || second.Empty() {
			return err
		}
		if _, err := fmt.Fprintln(w); err != nil {
			return err
		}
		return second.Write(w)
	}
}

func itemTable(lines ...cashier.Line) *output.Table {
	t := titledTable("ID", "KIND", "STATE", "SINCE", "ACCOUNT", "AMOUNT", "NOTE")
	for _, l := range lines {
		if l.Held {
			l.State = "held"
		}
		t.Row(l.ID, string(l.Kind), string(l.State), render.Moment(l.Since.UnixMilli()), cmp.Or(l.Account, "-"), l.Amount, cmp.Or(l.Note, "-"))
	}
	return t
}

func cashierStatus(in *frame.Invocation) error {
	status, err := askCashier(in, daemon.Status, struct{}{})
	if err != nil {
		return err
	}
	t := titledTable("PROVIDER", "COMPARED", "TROUBLE")
	for _, p := range status.Providers {
		compared := "never"
		if !p.Compared.At.IsZero() {
			compared = render.Moment(p.Compared.At.UnixMilli())
		}
		t.Row(p.Name, compared, cmp.Or(p.Trouble, "-"))
	}
	return in.Value(status, writeBoth(t, itemTable(status.Items...)))
}

// importStatements stops at the first file that is refused. Those before it stay imported.
func importStatements(in *frame.Invocation) error {
	var n bank.Imported
	for _, path := range in.Args {
		file, err := textfile.ReadBytes(path, bank.FileBytesMax)
		if err != nil {
			return frame.Invalid(err)
		}
		more, err := askCashier(in, daemon.Import, file)
		if err != nil && in.CLI.NArg() > 1 {
			return frame.Failf(frame.ExitCode(err), "the earlier files were imported; importing them again is harmless", "%s: %v", path, err)
		} else if err != nil {
			return err
		}
		n = bank.Imported{Deposits: n.Deposits + more.Deposits, Payouts: n.Payouts + more.Payouts, Held: n.Held + more.Held, Other: n.Other + more.Other, Known: n.Known + more.Known}
	}
	if n.Held > 0 {
		defer in.Hint(hintCashierStatus)
	}
	return in.Value(n, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "deposits: %d, payouts: %d, held: %d, other debits: %d, imported before: %d\n", n.Deposits, n.Payouts, n.Held, n.Other, n.Known)
		return err
	})
}

func compareProviders(in *frame.Invocation) error {
	all, err := askCashier(in, daemon.Compare, struct{}{})
	if err != nil {
		return err
	}
	sums, differences, open := titledTable("PROVIDER", "PAYMENTS", "ITS SUM", "LEDGER'S SUM"), titledTable("REFERENCE", "DIFFERENCE", "DISMISSED"), 0
	for _, c := range all {
		sums.Row(c.Provider, fmt.Sprint(c.Payments), c.ProviderSum, c.LedgerSum)
		for _, d := range c.Differences {
			differences.Row(d.Ref, d.What, cmp.Or(d.Dismissed, "-"))
			if d.Dismissed == "" {
				open++
			}
		}
	}
	if err := in.Value(map[string]any{"comparisons": all}, writeBoth(sums, differences)); err != nil || open == 0 {
		return err
	}
	return frame.Failf(frame.ExitInternal, hintCashierStatus, "unresolved discrepancies: %d", open)
}
