package admin

import (
	"fmt"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
)

// The recommended policy: a supplier begins with leases worth 10 USD an hour. A fifth of its earnings
// goes into a stake of four hours' value, so the limit doubles after about 20 hours of full use.
const (
	recommendedSharePPM    = 200_000
	recommendedStarterNUSD = 10_000_000_000
	recommendedFactorPPM   = 4_000_000
	recommendedUnbonding   = 21 * 24 * time.Hour
)

func policyEarnedStakeCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "earned-stake", Usage: "let suppliers begin without JOULE, and build their stake from earnings", Changing: true,
		Description: "A supplier's first lease needs no stake, and neither do leases worth --starter. `joule policy stake --base 0 --factor SHARE` says how much stake further leases need. " +
			"Example: joule policy earned-stake --share 20% --starter 10",
		Flags: []cli.Flag{
			frame.TextFlag("share", "`SHARE` of earnings that goes into the stake; 0% switches the policy off (required)"),
			&cli.StringFlag{Name: "starter", Value: "0", Usage: "hourly value of open leases, in `USD`, that needs no stake"},
			frame.YesFlag("don't ask before --starter is reset"),
		},
		Run: setEarnedStake,
	})
}

func setEarnedStake(in *frame.Invocation) error {
	text, err := in.Required("share")
	if err != nil {
		return err
	}
	share, err := money.ParsePPM("--share", text)
	if err != nil {
		return err
	}
	starter, err := money.Parse(money.USD, "--starter", in.CLI.String("starter"))
	if err != nil {
		return err
	}
	if share > 0 && !in.CLI.IsSet("starter") {
		if err := confirmNoStarter(in); err != nil {
			return err
		}
	}
	resp, err := frame.Call(in, frame.Client.SetEarnedStake, &joulev1.SetEarnedStakeRequest{Key: in.IdempotencyKey(), SharePpm: share, StarterNusd: starter})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "earned stake set: %s", earnedStakeWords(&joulev1.EarnedStake{SharePpm: share, StarterNusd: starter}))
}

func confirmNoStarter(in *frame.Invocation) error {
	policy, err := frame.Call(in, frame.Client.GetPolicy, &joulev1.GetPolicyRequest{})
	starter := policy.GetEarnedStake().GetStarterNusd()
	if err != nil || starter == 0 {
		return err
	}
	return in.ConfirmWarnings(fmt.Sprintf("this resets --starter to 0; to keep it, add --starter %s", money.Number(money.USD, starter)))
}

func earnedStakeWords(p *joulev1.EarnedStake) string {
	if p.GetSharePpm() == 0 {
		return "off"
	}
	return fmt.Sprintf("%s of earnings build the stake; the first lease, and leases worth %s an hour, need none",
		money.FormatPPM(p.SharePpm), render.Amount(render.USD, p.StarterNusd))
}

// recommendStakes sets the recommended policy in a new ledger, and returns it in words.
func recommendStakes(in *frame.Invocation) (string, error) {
	_, err := frame.Call(in, frame.Client.SetEarnedStake, &joulev1.SetEarnedStakeRequest{Key: in.Deps.NewKey(), SharePpm: recommendedSharePPM, StarterNusd: recommendedStarterNUSD})
	if err != nil {
		return "", err
	}
	policy := &joulev1.StakePolicy{FactorPpm: recommendedFactorPPM, UnbondMs: uint64(recommendedUnbonding.Milliseconds())}
	_, err = frame.Call(in, frame.Client.SetStakePolicy, &joulev1.SetStakePolicyRequest{Key: in.Deps.NewKey(), Policy: policy})
	return earnedStakeWords(&joulev1.EarnedStake{SharePpm: recommendedSharePPM, StarterNusd: recommendedStarterNUSD}), err
}
