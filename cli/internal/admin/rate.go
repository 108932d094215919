package admin

import (
	"fmt"
	"io"
	"math"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

func rateCommand(b *frame.Builder) *cli.Command {
	return frame.Group("rate", "manage the exchange rate (USD per JOULE)",
		b.Command(frame.Leaf{
			Name: "set", Usage: "set the exchange rate", Args: []string{"USD_PER_JOULE"}, Changing: true,
			Description: "A manual rate takes effect at once. In a terminal, a rate that looks mistyped needs confirmation. Example: joule rate set 0.05",
			Flags:       []cli.Flag{frame.YesFlag("don't ask")},
			Run: func(in *frame.Invocation) error {
				n, err := money.ParsePositive(money.USD, "USD_PER_JOULE", in.Arg(0))
				if err != nil {
					return err
				}
				if err := confirmSlips(in, &joulev1.CheckSlipsRequest{NusdPerJoule: n}); err != nil {
					return err
				}
				resp, err := frame.Call(in, frame.Client.SetRate, &joulev1.SetRateRequest{Key: in.IdempotencyKey(), NusdPerJoule: n})
				if err != nil {
					return err
				}
				return in.Done(resp, 0, "rate %d set: %s per JOULE", resp.GetRateId(), render.Amount(render.USD, n))
			},
		}),
		b.Command(frame.Leaf{Name: "show", Usage: "show the current exchange rate, and whether conversion is paused", Run: showRate}),
		b.Command(frame.Leaf{
			Name: "list", Usage: "list exchange rates, newest first",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "before", Value: "0", Usage: "only rates with a smaller `NUMBER`"},
				&cli.StringFlag{Name: "limit", Value: "1000", Usage: "at most this `NUMBER` of rates, up to 10000"},
			},
			Run: listRates,
		}),
		b.Command(frame.Leaf{
			Name: "override", Usage: "resume conversion at the newest rate, even if it is stale or doubtful", Args: []string{"RATE"}, Changing: true,
			Description: "A newer rate cancels the override. Example: joule rate override 12 --for 1h --why 'the exchange moved, I checked' --yes",
			Flags: []cli.Flag{&cli.StringFlag{Name: "for", Usage: "`DURATION` of the override (required)"}, frame.WhyFlag(),
				frame.YesFlag("confirm the override (required)")},
			Run: overrideRate,
		}))
}

func showRate(in *frame.Invocation) error {
	resp, err := frame.Call(in, frame.Client.ListRates, &joulev1.ListRatesRequest{PageSize: 1})
	if err != nil {
		return err
	}
	st := resp.GetState()
	if st.GetNewest() == nil {
		return frame.Failf(frame.ExitInsufficient, "joule rate set USD_PER_JOULE", "no rate was set yet")
	}
	return in.Result(st, 0, func(w io.Writer) error { return rateFields(st).Write(w) })
}

func rateFields(st *joulev1.RateState) *output.Fields {
	f := &output.Fields{}
	if r := st.GetInForce(); r != nil {
		f.Add("in force", "rate %d: %s per JOULE, since %s", r.GetId(), render.Amount(render.USD, r.GetNusdPerJoule()), render.Moment(r.GetSetUnixMs()))
	} else {
		f.Add("in force", "none")
	}
	if r := st.GetNewest(); r.GetId() != st.GetInForce().GetId() {
		f.Add("newest", "rate %d: %s per JOULE, since %s", r.GetId(), render.Amount(render.USD, r.GetNusdPerJoule()), render.Moment(r.GetSetUnixMs()))
	}
	switch {
	case st.GetPaused() != "":
		f.Add("conversion", "PAUSED since %s: the newest rate is %s", render.Moment(st.GetSinceUnixMs()), st.GetPaused())
	case st.GetConversion().GetAccruedNusd() != 0:
		f.Add("conversion", "WAITS for JOULE in the treasury: joule mint")
	default:
		f.Add("conversion", "goes on")
	}
	if c := st.GetConversion(); c != nil {
		if c.GetAccruedNusd() != 0 {
			f.Add("waiting", "%s charged to customers, for which suppliers are not paid yet", render.Amount(render.USD, c.GetAccruedNusd()))
		}
		f.Add("treasury", "%s", render.Amount(render.Joule, c.GetTreasuryNj()))
	}
	if until := st.GetOverrideUntilUnixMs(); until != 0 {
		f.Add("override", "until %s", render.Moment(until))
	}
	return f
}

func listRates(in *frame.Invocation) error {
	before, err := frame.ParseUint("--before", in.CLI.String("before"), 0, math.MaxUint32)
	if err != nil {
		return err
	}
	limit, err := frame.ParseUint("--limit", in.CLI.String("limit"), 1, frame.PageMax)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ListRates, &joulev1.ListRatesRequest{PageSize: uint32(limit), BeforeId: uint32(before)})
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "RATE", Align: output.Right}, output.Column{Title: "USD/JOULE", Align: output.Point},
			output.Column{Title: "SINCE"}, output.Column{Title: "FROM"}, output.Column{Title: "AVERAGE USD/JOULE", Align: output.Point}, output.Column{Title: "STATE"})
		for _, r := range resp.GetRates() {
			from, average, state := "set by hand", "", ""
			if r.GetProposed() {
				from = "proposed"
			}
			if r.GetAverageNusdPerJoule() != 0 {
				average = render.USDNumber(r.GetAverageNusdPerJoule())
			}
			switch {
			case r.GetDoubtful():
				state = "doubtful"
			case r.GetId() == resp.GetState().GetInForce().GetId():
				state = "in force"
			}
			t.Row(render.IDName(r.GetId()), render.USDNumber(r.GetNusdPerJoule()), render.Moment(r.GetSetUnixMs()), from, average, state)
		}
		return t.Write(w)
	})
	if err == nil && resp.GetMore() && len(resp.GetRates()) > 0 {
		err = in.Incomplete("there are older rates: --before %d shows them", resp.GetRates()[len(resp.GetRates())-1].GetId())
	}
	return err
}

func overrideRate(in *frame.Invocation) error {
	id, err := in.NumberArg(0)
	if err != nil {
		return err
	}
	if _, err := in.Required("for"); err != nil {
		return err
	}
	ms, err := in.DurationFlag("for", time.Millisecond)
	if err != nil {
		return err
	}
	why, err := in.ConfirmedWhy("conversion at rate %d", id)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.OverrideRate, &joulev1.OverrideRateRequest{Key: in.IdempotencyKey(), RateId: id, ForMs: ms, Why: why})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "conversion continues at rate %d until %s", id, render.Moment(resp.GetUntilUnixMs()))
}

func policyCommand(b *frame.Builder) *cli.Command {
	return frame.Group("policy", "manage fees, stakes, approvals and other market rules",
		b.Command(frame.Leaf{
			Name: "set", Usage: "set the fee and the hold duration for new leases", Changing: true,
			Description: "Both parameters are set together. Example: joule policy set --fee 2% --slice 60s",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "fee", Usage: "`SHARE` of suppliers' JOULE kept as the fee, such as 2% (required)"},
				&cli.StringFlag{Name: "slice", Usage: "`DURATION` that a lease's hold must cover, such as 60s (required)"},
			},
			Run: setPolicy,
		}),
		b.Command(frame.Leaf{
			Name: "guard", Usage: "set when a stale or outlying exchange rate pauses conversion", Changing: true,
			Description: "All parameters are set together. Example: joule policy guard --max-age 6m --deviation 1.5% --window 18m",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "max-age", Usage: "`DURATION` after which a rate is stale; 0s disables the check (required)"},
				&cli.StringFlag{Name: "deviation", Usage: "`SHARE` by which a rate may deviate from the average; 0% disables the check (required)"},
				&cli.StringFlag{Name: "window", Usage: "`DURATION` of the averaging window (required)"},
			},
			Run: setGuard,
		}),
		b.Command(frame.Leaf{
			Name: "stake", Usage: "set the stake that suppliers must hold", Changing: true,
			Description: "All parameters are set together. Example: joule policy stake --base 100 --factor 200% --unbond 504h",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "base", Usage: "`AMOUNT` of JOULE per enrolled host (required)"},
				&cli.StringFlag{Name: "factor", Usage: "additional stake, as a `SHARE` of the open leases' hourly value (required)"},
				&cli.StringFlag{Name: "unbond", Usage: "`DURATION` of unbonding, during which the stake can still be fined (required)"},
				frame.YesFlag("skip the prompt, even if suppliers would be short of stake"),
			},
			Run: setStakePolicy,
		}),
		policyEarnedStakeCommand(b), policyDollarsCommand(b), policyApprovalsCommand(b), policyBoundsCommand(b),
		b.Command(frame.Leaf{Name: "show", Usage: "show the current policy", Run: showPolicy}))
}

func setPolicy(in *frame.Invocation) error {
	feeText, err := in.Required("fee")
	if err != nil {
		return err
	}
	fee, err := money.ParsePPM("--fee", feeText)
	if err != nil {
		return err
	}
	sliceText, err := in.Required("slice")
	if err != nil {
		return err
	}
	slice, err := durations.Parse(sliceText)
	ms := slice.Milliseconds()
	if err != nil || ms < 1 || uint64(ms) > frame.Uint32Max || slice != time.Duration(ms)*time.Millisecond {
		return frame.Invalidf("", "--slice: must be a duration of whole milliseconds such as 60s, more than 0 (got %q)", frame.Short(sliceText))
	}
	resp, err := frame.Call(in, frame.Client.SetPolicy, &joulev1.SetPolicyRequest{
		Key: in.IdempotencyKey(), FeePpm: fee, SliceMs: uint32(ms)})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "policy set: fee %s, slice %v", money.FormatPPM(fee), slice)
}

func setGuard(in *frame.Invocation) error {
	g := &joulev1.RateGuard{}
	var err error
	if g.MaxAgeMs, err = in.RequiredMs("max-age", 0); err != nil {
		return err
	}
	text, err := in.Required("deviation")
	if err != nil {
		return err
	}
	if g.DeviationPpm, err = money.ParsePPM("--deviation", text); err != nil {
		return err
	}
	if g.WindowMs, err = in.RequiredMs("window", time.Millisecond); err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.SetRateGuard, &joulev1.SetRateGuardRequest{Key: in.IdempotencyKey(), Guard: g})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "guard set: %s", guardWords(g))
}

func guardWords(g *joulev1.RateGuard) string {
	return fmt.Sprintf("stale after %s, doubtful beyond %s of the average over %s",
		durations.Exact(g.GetMaxAgeMs()), money.FormatPPM(g.GetDeviationPpm()), durations.Exact(g.GetWindowMs()))
}

func setStakePolicy(in *frame.Invocation) error {
	p := &joulev1.StakePolicy{}
	text, err := in.Required("base")
	if err != nil {
		return err
	}
	if p.BasePerHostNj, err = money.Parse(money.Joule, "--base", text); err != nil {
		return err
	}
	if text, err = in.Required("factor"); err != nil {
		return err
	}
	if p.FactorPpm, err = money.ParseFactor("--factor", text); err != nil {
		return err
	}
	if p.UnbondMs, err = in.RequiredMs("unbond", time.Millisecond); err != nil {
		return err
	}
	if err := confirmSlips(in, &joulev1.CheckSlipsRequest{Stake: p}); err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.SetStakePolicy, &joulev1.SetStakePolicyRequest{Key: in.IdempotencyKey(), Policy: p})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "stake policy set: %s", stakeWords(p))
}

func stakeWords(p *joulev1.StakePolicy) string {
	return fmt.Sprintf("%s for each host and %s of the hourly value of open leases, unbonding takes %s",
		render.Amount(render.Joule, p.GetBasePerHostNj()), money.FormatPPM(p.GetFactorPpm()), durations.Exact(p.GetUnbondMs()))
}

func showPolicy(in *frame.Invocation) error {
	p, err := frame.Call(in, frame.Client.GetPolicy, &joulev1.GetPolicyRequest{})
	if err != nil {
		return err
	}
	return in.Result(p, 0, func(w io.Writer) error {
		var f output.Fields
		f.Add("fee", "%s", money.FormatPPM(p.GetFeePpm()))
		f.Add("slice", "%s", durations.Exact(uint64(p.GetSliceMs())))
		f.Add("rate guard", "%s", guardWords(p.GetGuard()))
		f.Add("stake", "%s", stakeWords(p.GetStake()))
		if p.GetEarnedStake() != nil {
			f.Add("earned stake", "%s", earnedStakeWords(p.GetEarnedStake()))
		}
		if p.DollarPayouts != nil {
			f.Add("payouts in USD", "%s", dollarPayoutsWords(p.DollarPayouts))
		}
		f.Add("fines", "%s; `joule fine schedule show` shows them", render.Count(len(p.GetFines().GetRules()), "rule"))
		f.Add("approvals", "%s", approvalWords(p.GetApprovals()))
		f.Add("bounds", "%s", boundsWords(p.GetBounds()))
		return f.Write(w)
	})
}

func sliceOf(st *joulev1.GetStatusResponse) time.Duration {
	return time.Duration(st.GetSliceMs()) * time.Millisecond
}
