package command

import (
	"cmp"
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/cashier/bank"
	"github.com/joulecloud/joule/settlement/cashier/daemon"
	"github.com/joulecloud/joule/settlement/textfile"
)

const hintCashierStatus = "`joule cashier status` lists what waits for a person"

func (b *builder) cashier() *cli.Command {
	c := b.daemon(b.deps.RunCashier, leaf{name: "cashier", usage: "run the cashier, which books payments and pays withdrawals",
		description: "`joule cashier status`, `import`, `compare`, `assign`, `retry`, `dismiss`, `confirm` and `fail` talk to it on its machine. " +
			"Example: joule cashier -config /etc/joule/cashier.hcl"}, "`FILE` that configures it (required)")
	id := []string{"ID"}
	for _, l := range []leaf{
		{name: "status", usage: "show the providers, and every payment that is open or waits for a person", run: cashierStatus},
		{name: "import", usage: "book a bank's statements (camt.053); repeats are harmless", args: []string{"FILE", "[FILE…]"}, run: importStatements},
		{name: "compare", usage: "compare each provider's own list with the ledger now", run: compareProviders},
		{name: "assign", usage: "say whose a held deposit is", args: []string{"ID", "ACCOUNT"},
			description: "Example: joule cashier assign bank:2026-11-30:4711 customer/acme",
			run:         decide(cashier.Assign, func(in *invocation) (string, error) { return in.arg(1), nil })},
		{name: "retry", usage: "try a held payment again", args: id, flags: []cli.Flag{yesFlag("confirm that a payout hasn't been paid")},
			run: decide(cashier.Retry, func(in *invocation) (string, error) {
				return "", in.confirmed("a payout that was paid would be paid twice, and retrying %s", in.arg(0))
			})},
		{name: "dismiss", usage: "close a held payment or a difference without booking anything", args: id, flags: []cli.Flag{whyFlag()},
			run: decide(cashier.Dismiss, func(in *invocation) (string, error) { return in.required("why") })},
		{name: "confirm", usage: "say that a payout was paid", args: id,
			flags: []cli.Flag{&cli.StringFlag{Name: "ref", Usage: "the payment's `REFERENCE` (required)"}},
			run:   decide(cashier.Confirm, func(in *invocation) (string, error) { return in.required("ref") })},
		{name: "fail", usage: "say that a payout will never be paid, and give it back", args: id, flags: []cli.Flag{whyFlag(), yesFlag("confirm that the money can't leave any more")},
			run: decide(cashier.Fail, func(in *invocation) (string, error) {
				return in.sure("if it is paid after all its owner has the money twice, and giving %s back", in.arg(0))
			})},
	} {
		l.flags = append(l.flags, &cli.StringFlag{Name: "config", Value: "/etc/joule/cashier.hcl", Usage: "`FILE` that configures the cashier"})
		c.Subcommands = append(c.Subcommands, b.command(l))
	}
	return c
}

func askCashier[Req, Resp any](in *invocation, procedure daemon.Procedure[Req, Resp], req Req) (resp Resp, _ error) {
	path := in.c.String("config")
	if parent := in.c.Lineage()[1]; !in.c.IsSet("config") && parent.IsSet("config") {
		path = parent.String("config")
	}
	cfg, err := daemon.Load(path)
	if err != nil {
		return resp, Invalid(err)
	}
	resp, err = procedure.Call(in.c.Context, cfg, req)
	if _, refused := errors.AsType[cashier.InputError](err); refused {
		return resp, Invalid(err)
	} else if err != nil {
		return resp, WithExitCode(exitUnavailable, err)
	}
	return resp, nil
}

func decide(action cashier.Action, value func(*invocation) (string, error)) func(*invocation) error {
	return func(in *invocation) error {
		text, err := value(in)
		if err != nil {
			return err
		}
		line, err := askCashier(in, daemon.Decide, cashier.Decision{ID: in.arg(0), Action: action, Value: text})
		if err != nil {
			return err
		}
		if line.Held {
			return failed(exitConflict, "", "%s is held again: %s", line.ID, line.Note)
		}
		return in.value(line, itemTable(line).Write)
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
		t.Row(l.ID, string(l.Kind), string(l.State), moment(l.Since.UnixMilli()), cmp.Or(l.Account, "-"), l.Amount, cmp.Or(l.Note, "-"))
	}
	return t
}

func cashierStatus(in *invocation) error {
	status, err := askCashier(in, daemon.Status, struct{}{})
	if err != nil {
		return err
	}
	t := titledTable("PROVIDER", "COMPARED", "TROUBLE")
	for _, p := range status.Providers {
		compared := "never"
		if !p.Compared.At.IsZero() {
			compared = moment(p.Compared.At.UnixMilli())
		}
		t.Row(p.Name, compared, cmp.Or(p.Trouble, "-"))
	}
	return in.value(status, writeBoth(t, itemTable(status.Items...)))
}

// importStatements stops at the first file that is refused. Those before it stay imported.
func importStatements(in *invocation) error {
	var n bank.Imported
	for _, path := range in.args {
		file, err := textfile.ReadBytes(path, bank.FileBytesMax)
		if err != nil {
			return Invalid(err)
		}
		more, err := askCashier(in, daemon.Import, file)
		if err != nil && in.c.NArg() > 1 {
			return failed(ExitCode(err), "the files before it are imported; a repeat of them is harmless", "%s: %v", path, err)
		} else if err != nil {
			return err
		}
		n = bank.Imported{Deposits: n.Deposits + more.Deposits, Payouts: n.Payouts + more.Payouts, Held: n.Held + more.Held, Other: n.Other + more.Other, Known: n.Known + more.Known}
	}
	if n.Held > 0 {
		defer in.hint(hintCashierStatus)
	}
	return in.value(n, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "deposits: %d, payouts: %d, held: %d, other debits: %d, imported before: %d\n", n.Deposits, n.Payouts, n.Held, n.Other, n.Known)
		return err
	})
}

func compareProviders(in *invocation) error {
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
	if err := in.value(map[string]any{"comparisons": all}, writeBoth(sums, differences)); err != nil || open == 0 {
		return err
	}
	return failed(exitInternal, hintCashierStatus, "differences that nobody has dismissed: %d", open)
}
