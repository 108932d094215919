package admin

import (
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func policyDollarsCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "dollars", Usage: "let suppliers take their earnings in USD", Args: []string{"on|off"}, Changing: true,
		Description: "While this is on, suppliers can sell what they earn back to the treasury, at the exchange rate at which they earned it. " +
			"The treasury must keep that USD. Turning it off ends no existing claim. Example: joule policy dollars on",
		Run: setDollarPayouts,
	})
}

func setDollarPayouts(in *frame.Invocation) error {
	state := strings.ToLower(in.Arg(0))
	if state != "on" && state != "off" {
		return frame.Invalidf("", "policy dollars: must be on or off (got %q)", frame.Short(in.Arg(0)))
	}
	resp, err := frame.Call(in, frame.Client.SetDollarPayouts, &joulev1.SetDollarPayoutsRequest{Key: in.IdempotencyKey(), On: state == "on"})
	if err != nil {
		return err
	}
	if state == "off" {
		return in.Done(resp, 0, "payouts in USD are off for new earnings; suppliers keep their claims")
	}
	return in.Done(resp, 0, "payouts in USD are on, for what suppliers earn from now on. "+
		"If customers pay by card, set the cashier's withdraw_after: USD that a supplier has taken is lost in a chargeback")
}

func dollarPayoutsWords(p *joulev1.DollarPayouts) string {
	words := "off for new earnings"
	if p.On {
		words = "on"
	}
	if p.ClaimedNusd != nil {
		words += "; the treasury must keep " + render.Amount(render.USD, *p.ClaimedNusd) + " for suppliers"
	}
	return words
}
