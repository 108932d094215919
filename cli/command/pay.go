package command

import (
	"fmt"
	"io"
	"net/url"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

func (b *builder) pay() *cli.Command {
	return b.command(leaf{
		name: "pay", ownParty: true, usage: "add money to a customer's balance, in a browser", args: []string{"CUSTOMER", "[AMOUNT]"}, notFound: hintAccounts, run: pay,
		description: "It prints a link, and opens it on a desktop. With an amount in USD the link leads to a card payment; without, to all ways to pay. Example: joule pay acme 50",
	})
}

func pay(in *invocation) (err error) {
	var amount int64
	if in.arg(1) != "" {
		if amount, err = money.ParsePositive(money.USD, "AMOUNT", in.arg(1)); err != nil {
			return Invalid(err)
		} else if amount%cashier.Cent != 0 {
			return invalid("", "AMOUNT: want whole cents (got %q)", short(in.arg(1)))
		}
	}
	resp, err := call(in, Client.GetPaymentLink, &joulev1.GetPaymentLinkRequest{Customer: in.arg(0)})
	if err != nil {
		return err
	}
	link, err := url.Parse(resp.Url)
	if err != nil || link.Scheme != "https" {
		return failed(exitNotFound, "ask your operator how to add money", "the servers name no page for payments (add_money_url)")
	}
	if query := link.Query(); amount > 0 {
		query.Set("amount", money.Number(money.USD, amount))
		link.RawQuery = query.Encode()
	}
	resp.Url = link.String()
	if in.deps.Browse != nil && !in.json {
		in.deps.Browse(resp.Url)
	}
	return in.result(resp, 0, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, output.Clean(resp.Url))
		return err
	})
}
