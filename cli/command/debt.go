package command

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

func (b *builder) debt() *cli.Command {
	return group("debt", "what customers owe for payments that were taken back",
		b.command(leaf{name: "list", usage: "list the customers who owe something", run: listDebts}),
		b.command(leaf{
			name: "write-off", usage: "book a customer's debt as a loss", args: []string{"CUSTOMER"}, changing: true,
			description: "Example: joule debt write-off acme --why 'stolen card' --yes",
			flags: []cli.Flag{&cli.StringFlag{Name: "amount", Usage: "only this `AMOUNT` of USD; default the whole debt"},
				whyFlag(), yesFlag("really give it up (required)")},
			notFound: hintDebts, insufficient: hintDebts, run: writeOffDebt,
		}))
}

const hintDebts = "`joule debt list` lists the debts"

func listDebts(in *invocation) error {
	resp, err := in.accounts(&joulev1.ListAccountsRequest{Prefix: "owed/"})
	if err != nil {
		return err
	}
	resp.Accounts = slices.DeleteFunc(resp.Accounts, func(a *joulev1.Account) bool { return a.GetBalance() == 0 })
	return in.result(resp, 0, accountTable(resp.GetAccounts(), "owed/").Write)
}

func writeOffDebt(in *invocation) (err error) {
	req := &joulev1.WriteOffDebtRequest{Customer: in.arg(0)}
	if in.c.IsSet("amount") {
		if req.AmountNusd, err = money.ParsePositive(money.USD, "--amount", in.c.String("amount")); err != nil {
			return err
		}
	}
	if req.Why, err = in.sure("writing off %s's debt", in.arg(0)); err != nil {
		return err
	}
	req.Key = in.idempotencyKey()
	resp, err := call(in, Client.WriteOffDebt, req)
	if err != nil {
		return err
	}
	return in.done(resp, 0, "wrote off %s of %s's debt%s", amount(usd, resp.GetWrittenOffNusd()), in.arg(0), debtSuffix(in.arg(0), resp.GetDebtNusd()))
}

// debtSuffix returns a clause about a customer's debt to append to a message, or "" if
// there is no debt.
func debtSuffix(customer string, nusd int64) string {
	if nusd == 0 {
		return ""
	}
	return fmt.Sprintf("; %s owes %s, which its next deposit covers first", customer, amount(usd, nusd))
}
