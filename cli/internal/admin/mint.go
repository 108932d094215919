package admin

import (
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

func mintCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "mint", Usage: "create JOULE in the treasury", Args: []string{"AMOUNT"}, Changing: true,
		Description:  "AMOUNT is in JOULE. Example: joule mint 1000 --ref genesis",
		Flags:        []cli.Flag{&cli.StringFlag{Name: "ref", Usage: "unique external `REFERENCE`, such as a decision's number (required)"}},
		Insufficient: "at most 9000000000 JOULE may ever exist",
		Run: func(in *frame.Invocation) error {
			n, err := money.ParsePositive(money.Joule, "AMOUNT", in.Arg(0))
			if err != nil {
				return err
			}
			ref, err := in.Required("ref")
			if err != nil {
				return err
			}
			resp, err := frame.Call(in, frame.Client.Mint, &joulev1.MintRequest{Key: in.IdempotencyKey(), AmountNj: n, Ref: ref})
			if err != nil {
				return err
			}
			return in.Done(resp, render.Joule, "minted %s: treasury %s", render.Amount(render.Joule, n), render.Amount(render.Joule, resp.GetTreasuryNj()))
		},
	})
}
