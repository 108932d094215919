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
	"github.com/joulecloud/joule/settlement/money"
)

// entryFlag names an entry, which a command shows.
func entryFlag(shows string) cli.Flag {
	return &cli.StringFlag{Name: "entry", Usage: "sequence `NUMBER` of the journal entry to correct; `joule " + shows + "` shows them (required)"}
}

func entry(in *frame.Invocation) (uint64, error) {
	text, err := in.Required("entry")
	if err != nil {
		return 0, err
	}
	return frame.ParseUint("--entry", text, 1, math.MaxInt64)
}

func correctionCommand(b *frame.Builder) *cli.Command {
	return frame.Group("correction", "correct a lease's charges or a deposit by posting new entries",
		b.Command(frame.Leaf{
			Name: "make", Usage: "move money between a lease's customer, its supplier and the treasury", Args: []string{"LEASE"}, Changing: true,
			Description: "All legs are posted atomically. Example: joule correction make L12 --entry 4711 --leg supplier:treasury:1.5:joule --leg treasury:customer:0.08:usd --why 'metered twice' --yes",
			Flags: []cli.Flag{entryFlag("lease explain"),
				&cli.StringSliceFlag{Name: "leg", Usage: "`FROM:TO:AMOUNT:CURRENCY`, between customer, supplier and treasury; up to 4 (required)"},
				frame.WhyFlag(), frame.YesFlag("confirm the correction (required)")},
			NotFound: frame.HintLeases, Insufficient: frame.HintAccounts, Run: makeCorrection,
		}),
		b.Command(frame.Leaf{
			Name: "deposit", Usage: "move a deposit to the right customer, or reverse it", Args: []string{"CUSTOMER"}, Changing: true,
			Description: "CUSTOMER is the customer who received the deposit. If the deposit was too small, make another, with a reference such as pay_123/2. " +
				"For a chargeback give --out and --amount: USD that the customer has spent becomes its debt. " +
				"Example: joule correction deposit acme --entry 4711 --to solar --why 'typed the wrong name' --yes",
			Flags: []cli.Flag{entryFlag("statement CUSTOMER"),
				&cli.StringFlag{Name: "to", Usage: "`NAME` of the customer who should have received it"},
				&cli.BoolFlag{Name: "out", Usage: "reverse the deposit", DisableDefaultText: true},
				&cli.StringFlag{Name: "amount", Usage: "only this `AMOUNT`, in the deposit's currency (default: all that the customer has left of it)"},
				&cli.StringFlag{Name: "ref", Usage: "unique external `REFERENCE` of the refund or chargeback; needs --out and --amount"},
				frame.WhyFlag(), frame.YesFlag("confirm the correction (required)")},
			NotFound: "`joule customer list` lists the customers", Run: correctDeposit,
			Insufficient: frame.HintAccounts + "; with --out and --amount, USD that was spent becomes the customer's debt",
		}),
		b.Command(frame.Leaf{
			Name: "list", Usage: "list corrections, oldest first", Args: []string{"[LEASE]"}, Flags: frame.PageFlags("corrections"), NotFound: frame.HintLeases, Run: listCorrections,
		}))
}

func refundCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "refund", Usage: "refund a lease's customer from the treasury", Args: []string{"LEASE", "AMOUNT"}, Changing: true,
		Description: "A refund is a correction with one leg. Example: joule refund L12 0.25 --entry 4711 --why 'the disk was slow' --yes",
		Flags: []cli.Flag{entryFlag("lease explain"), &cli.StringFlag{Name: "currency", Value: "usd", Usage: "`CURRENCY` of AMOUNT: usd or joule"},
			frame.WhyFlag(), frame.YesFlag("confirm the refund (required)")},
		NotFound: frame.HintLeases, Insufficient: frame.HintAccounts, Run: refund,
	})
}

// correct makes a correction.
func correct(in *frame.Invocation, lease uint64, legs []*joulev1.CorrectionLeg) error {
	entry, err := entry(in)
	if err != nil {
		return err
	}
	why, err := in.ConfirmedWhy("a correction of %s", render.LeaseName(lease))
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.CorrectLease, &joulev1.CorrectLeaseRequest{
		Key: in.IdempotencyKey(), LeaseId: lease, Entry: entry, Legs: legs, Why: why})
	if err != nil {
		return err
	}
	c := resp.GetCorrection()
	return in.Done(c, 0, "correction %d of entry %d of %s: %s", c.GetId(), c.GetEntry(), render.LeaseName(c.GetLeaseId()), legWords(c.GetLegs()))
}

func correctDeposit(in *frame.Invocation) error {
	entry, err := entry(in)
	if err != nil {
		return err
	}
	req := &joulev1.CorrectDepositRequest{Customer: in.Arg(0), Entry: entry, ToCustomer: in.CLI.String("to")}
	if in.CLI.Bool("out") == (req.ToCustomer != "") {
		return frame.Invalidf("joule correction deposit --help", "correction deposit: needs one of --to and --out")
	}
	if text := in.CLI.String("amount"); text != "" {
		// Both currencies are counted in 10⁻⁹.
		if req.Amount, err = money.ParsePositive(money.USD, "--amount", text); err != nil {
			return err
		}
	}
	if in.CLI.IsSet("ref") && (req.ToCustomer != "" || req.Amount == 0) {
		return frame.Invalidf("joule correction deposit --help", "--ref: needs --out and --amount")
	}
	if req.Why, err = in.ConfirmedWhy("a correction of %s's deposit", in.Arg(0)); err != nil {
		return err
	}
	req.Key = in.IdempotencyKey()
	if in.CLI.IsSet("ref") {
		return reverseDeposit(in, req)
	}
	resp, err := frame.Call(in, frame.Client.CorrectDeposit, req)
	if err != nil {
		return err
	}
	c := resp.GetCorrection()
	return in.Done(c, 0, "correction %d of entry %d: %s%s", c.GetId(), c.GetEntry(), movedWords(c), debtSuffix(in.Arg(0), resp.GetDebtNusd()))
}

// reverseDeposit takes a deposit back under the reversal's own reference, as the cashier does.
func reverseDeposit(in *frame.Invocation, req *joulev1.CorrectDepositRequest) error {
	page, err := frame.Call(in, frame.Client.ListPayments, &joulev1.ListPaymentsRequest{Customer: req.Customer, Kind: "deposit", BeforeEntry: req.Entry + 1, Limit: 1})
	if err != nil {
		return err
	}
	found := page.GetPayments()
	if len(found) == 0 || found[0].Entry != req.Entry || found[0].Amount <= 0 || found[0].Currency != render.USD {
		return frame.Invalidf("`joule statement CUSTOMER` shows the entries", "--entry: %d is not a USD deposit of customer %q", req.Entry, req.Customer)
	}
	ref := in.CLI.String("ref")
	resp, err := frame.Call(in, frame.Client.ReversePayment, &joulev1.ReversePaymentRequest{Key: req.Key, Customer: req.Customer, AmountNusd: req.Amount, Ref: ref, Why: req.Why,
		Deposits: []*joulev1.ReversedDeposit{{Ref: found[0].Ref, AmountNusd: found[0].Amount}}})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "reversal %s of entry %d: %s from %s back out%s", ref, req.Entry, render.Amount(render.USD, req.Amount), req.Customer, debtSuffix(req.Customer, resp.GetDebtNusd()))
}

// movedWords say what a correction moved.
func movedWords(c *joulev1.Correction) string {
	d := c.GetDeposit()
	switch {
	case d == nil:
		return legWords(c.GetLegs())
	case d.GetToCustomer() == "":
		return fmt.Sprintf("%s from %s back out", render.Amount(d.GetCurrency(), d.GetAmount()), d.GetFromCustomer())
	}
	return fmt.Sprintf("%s from %s to %s", render.Amount(d.GetCurrency(), d.GetAmount()), d.GetFromCustomer(), d.GetToCustomer())
}

func legWords(legs []*joulev1.CorrectionLeg) string {
	words := make([]string, len(legs))
	for i, l := range legs {
		words[i] = fmt.Sprintf("%s from %s to %s", render.Amount(l.GetCurrency(), l.GetAmount()), partyName(l.GetFrom()), partyName(l.GetTo()))
	}
	return strings.Join(words, ", ")
}

func partyName(p joulev1.Party) string {
	return strings.ToLower(strings.TrimPrefix(p.String(), "PARTY_"))
}

func refund(in *frame.Invocation) error {
	lease, err := in.LeaseArg(0)
	if err != nil {
		return err
	}
	currency, unit, err := in.CurrencyFlag("currency")
	if err != nil {
		return err
	}
	n, err := money.ParsePositive(unit, "AMOUNT", in.Arg(1))
	if err != nil {
		return err
	}
	return correct(in, lease, []*joulev1.CorrectionLeg{{From: joulev1.Party_PARTY_TREASURY, To: joulev1.Party_PARTY_CUSTOMER, Currency: currency, Amount: n}})
}

func makeCorrection(in *frame.Invocation) error {
	lease, err := in.LeaseArg(0)
	if err != nil {
		return err
	}
	var legs []*joulev1.CorrectionLeg
	for _, text := range in.CLI.StringSlice("leg") {
		leg, err := parseLeg(text)
		if err != nil {
			return err
		}
		legs = append(legs, leg)
	}
	if len(legs) == 0 {
		return frame.Invalidf("joule correction make --help", "--leg: required")
	}
	return correct(in, lease, legs)
}

func parseLeg(text string) (*joulev1.CorrectionLeg, error) {
	parts := strings.Split(text, ":")
	if len(parts) != 4 {
		return nil, frame.Invalidf("", "--leg: must be FROM:TO:AMOUNT:CURRENCY, such as treasury:customer:0.25:usd (got %q)", frame.Short(text))
	}
	leg := &joulev1.CorrectionLeg{}
	for i, into := range []*joulev1.Party{&leg.From, &leg.To} {
		p, ok := joulev1.Party_value["PARTY_"+strings.ToUpper(parts[i])]
		if !ok || p == 0 {
			return nil, frame.Invalidf("", "--leg: must be between customer, supplier and treasury (got %q)", frame.Short(parts[i]))
		}
		*into = joulev1.Party(p)
	}
	c, err := money.ParseCurrency("--leg", parts[3])
	if err != nil {
		return nil, err
	}
	leg.Currency = render.USD
	if c == money.Joule {
		leg.Currency = render.Joule
	}
	leg.Amount, err = money.ParsePositive(c, "--leg", parts[2])
	return leg, err
}

func listCorrections(in *frame.Invocation) error {
	after, limit, err := in.Page()
	if err != nil {
		return err
	}
	req := &joulev1.ListCorrectionsRequest{PageSize: limit, AfterId: after}
	if in.Arg(0) != "" {
		if req.LeaseId, err = in.LeaseArg(0); err != nil {
			return err
		}
	}
	resp, err := frame.Call(in, frame.Client.ListCorrections, req)
	if err != nil {
		return err
	}
	list := resp.GetCorrections()
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "CORRECTION", Align: output.Right}, output.Column{Title: "LEASE"}, output.Column{Title: "ENTRY", Align: output.Right},
			output.Column{Title: "TIME"}, output.Column{Title: "MOVED"}, output.Column{Title: "BY"}, output.Column{Title: "WHY"})
		for _, c := range list {
			t.Row(render.IDName(c.GetId()), render.LeaseOrNone(c.GetLeaseId()), fmt.Sprint(c.GetEntry()), render.Moment(c.GetUnixMs()), movedWords(c), c.GetOperator(), c.GetWhy())
		}
		return t.Write(w)
	})
	if err == nil && resp.GetMore() && len(list) > 0 {
		err = in.Incomplete("there are more corrections: --after %d shows them", list[len(list)-1].GetId())
	}
	return err
}

func budgetCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "budget", OwnParty: true, Usage: "show a job's cost and remaining budget", Args: []string{"CUSTOMER", "JOB"},
		Description: "Example: joule budget acme llm", NotFound: "`joule lease list --customer CUSTOMER` shows the jobs", Run: showBudget,
	})
}

func showBudget(in *frame.Invocation) error {
	b, err := frame.Call(in, frame.Client.GetBudget, &joulev1.GetBudgetRequest{Customer: in.Arg(0), Job: in.Arg(1)})
	if err != nil {
		return err
	}
	return in.Result(b, 0, func(w io.Writer) error {
		var f output.Fields
		f.Add("job", "%s of %s", b.GetJob(), b.GetCustomer())
		f.Add("charged", "%s over %s", render.Amount(render.USD, b.GetChargedNusd()), render.Count(uint64(b.GetLeases()), "lease"))
		f.Add("held", "%s for %s", render.Amount(render.USD, b.GetHeldNusd()), render.Count(uint64(b.GetOpenLeases()), "open lease"))
		if b.GetBudgetNusd() == 0 {
			f.Add("budget", "none")
		} else {
			f.Add("budget", "%s, of which %s are left", render.Amount(render.USD, b.GetBudgetNusd()), render.Amount(render.USD, b.GetLeftNusd()))
		}
		return f.Write(w)
	})
}
