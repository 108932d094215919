package billing

import (
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

func debtCommand(b *frame.Builder) *cli.Command {
	return frame.Group("debt", "manage customers' debts from reversed payments",
		b.Command(frame.Leaf{Name: "list", Usage: "list customers with debts", Run: listDebts}),
		b.Command(frame.Leaf{
			Name: "write-off", Usage: "write off a customer's debt", Args: []string{"CUSTOMER"}, Changing: true,
			Description: "Example: joule debt write-off acme --why 'stolen card' --yes",
			Flags: []cli.Flag{&cli.StringFlag{Name: "amount", Usage: "only this `AMOUNT` of USD (default: the whole debt)"},
				frame.WhyFlag(), frame.YesFlag("confirm the write-off (required)")},
			NotFound: hintDebts, Insufficient: hintDebts, Run: writeOffDebt,
		}))
}

const hintDebts = "`joule debt list` lists the debts"

func listDebts(in *frame.Invocation) error {
	resp, err := accounts(in, &joulev1.ListAccountsRequest{Prefix: "owed/"})
	if err != nil {
		return err
	}
	resp.Accounts = slices.DeleteFunc(resp.Accounts, func(a *joulev1.Account) bool { return a.GetBalance() == 0 })
	return in.Result(resp, 0, accountTable(resp.GetAccounts(), "owed/").Write)
}

func writeOffDebt(in *frame.Invocation) (err error) {
	req := &joulev1.WriteOffDebtRequest{Customer: in.Arg(0)}
	if in.CLI.IsSet("amount") {
		if req.AmountNusd, err = money.ParsePositive(money.USD, "--amount", in.CLI.String("amount")); err != nil {
			return err
		}
	}
	if req.Why, err = in.ConfirmedWhy("writing off %s's debt", in.Arg(0)); err != nil {
		return err
	}
	req.Key = in.IdempotencyKey()
	resp, err := frame.Call(in, frame.Client.WriteOffDebt, req)
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "wrote off %s of %s's debt%s", render.Amount(render.USD, resp.GetWrittenOffNusd()), in.Arg(0), debtSuffix(in.Arg(0), resp.GetDebtNusd()))
}

// debtSuffix returns a clause about a customer's debt to append to a message, or "" if
// there is no debt.
func debtSuffix(customer string, nusd int64) string {
	if nusd == 0 {
		return ""
	}
	return fmt.Sprintf("; %s owes %s, which its next deposit covers first", customer, render.Amount(render.USD, nusd))
}
