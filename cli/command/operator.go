package command

import (
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

func (b *builder) mint() *cli.Command {
	return b.command(leaf{
		name: "mint", usage: "create JOULE in the treasury", args: []string{"AMOUNT"}, changing: true,
		description:  "AMOUNT is in JOULE. Example: joule mint 1000 --ref genesis",
		flags:        []cli.Flag{&cli.StringFlag{Name: "ref", Usage: "outside `REFERENCE`, such as a decision's number, which is booked once (required)"}},
		insufficient: "at most 9000000000 JOULE may ever exist",
		run: func(in *invocation) error {
			n, err := money.ParsePositive(money.Joule, "AMOUNT", in.arg(0))
			if err != nil {
				return err
			}
			ref, err := in.required("ref")
			if err != nil {
				return err
			}
			resp, err := call(in, Client.Mint, &joulev1.MintRequest{Key: in.idempotencyKey(), AmountNj: n, Ref: ref})
			if err != nil {
				return err
			}
			return in.done(resp, joule, "minted %s: treasury %s", amount(joule, n), amount(joule, resp.GetTreasuryNj()))
		},
	})
}

// value prints a result that is no message of the API.
func (in *invocation) value(v any, text func(io.Writer) error) error {
	if in.json {
		return in.print(func(w io.Writer) error { return output.JSON(w, v) })
	}
	return in.print(text)
}
