package billing

import (
	"fmt"
	"io"
	"net/url"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

func payCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "pay", OwnParty: true, Usage: "add money to a customer's balance, in a browser", Args: []string{"CUSTOMER", "[AMOUNT]"}, NotFound: frame.HintAccounts, Run: pay,
		Description: "Prints a payment link, and opens it on a desktop. With an amount in USD, the link starts a card payment; without, it shows all payment methods. Example: joule pay acme 50",
	})
}

func pay(in *frame.Invocation) (err error) {
	var amount int64
	if in.Arg(1) != "" {
		if amount, err = money.ParsePositive(money.USD, "AMOUNT", in.Arg(1)); err != nil {
			return frame.Invalid(err)
		} else if amount%cashier.Cent != 0 {
			return frame.Invalidf("", "AMOUNT: want whole cents (got %q)", frame.Short(in.Arg(1)))
		}
	}
	resp, err := frame.Call(in, frame.Client.GetPaymentLink, &joulev1.GetPaymentLinkRequest{Customer: in.Arg(0)})
	if err != nil {
		return err
	}
	link, err := url.Parse(resp.Url)
	if err != nil || link.Scheme != "https" {
		return frame.Failf(frame.ExitNotFound, "ask your operator how to add money", "the servers have no payment page configured (add_money_url)")
	}
	if query := link.Query(); amount > 0 {
		query.Set("amount", money.Number(money.USD, amount))
		link.RawQuery = query.Encode()
	}
	resp.Url = link.String()
	if in.Deps.Browse != nil && !in.JSON {
		in.Deps.Browse(resp.Url)
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, output.Clean(resp.Url))
		return err
	})
}
