package command

import (
	"github.com/urfave/cli/v2"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

func (b *builder) cancelWithdrawal() *cli.Command {
	return b.command(leaf{
		name: "cancel", usage: "take back a withdrawal that nobody has begun to pay", args: []string{"NUMBER"}, changing: true, notFound: hintWithdrawals,
		description: "This also ends automatic payouts to its address. Example: joule withdraw cancel 3",
		run: func(in *invocation) error {
			id, err := in.number(0)
			if err != nil {
				return err
			}
			w, err := call(in, Client.CancelWithdrawal, &joulev1.CancelWithdrawalRequest{Key: in.idempotencyKey(), WithdrawalId: id})
			if err != nil {
				return err
			}
			return in.done(w, 0, "withdrawal %d cancelled: %s is back in %s", id, amount(w.Currency, w.Amount), w.Account)
		},
	})
}

func (b *builder) claimWithdrawal() *cli.Command {
	return b.command(leaf{
		name: "claim", usage: "say that you are about to pay a withdrawal, so that nobody cancels it or pays it too", args: []string{"NUMBER"}, changing: true, notFound: hintWithdrawals,
		description: "Pay only if this succeeds. `withdraw confirm` or `withdraw fail` ends the claim. Example: joule withdraw claim 3",
		run: func(in *invocation) error {
			id, err := in.number(0)
			if err != nil {
				return err
			}
			w, err := call(in, Client.ClaimWithdrawal, &joulev1.ClaimWithdrawalRequest{Key: in.idempotencyKey(), WithdrawalId: id})
			if err != nil {
				return err
			}
			return in.withdrawalDone(w)
		},
	})
}

func (b *builder) releasePayouts() *cli.Command {
	return b.command(leaf{
		name: "release", usage: "end a card payment's waiting period, or lift a dispute's block on payouts", args: []string{"CUSTOMER"}, changing: true, notFound: hintAccounts,
		description: "A refused withdrawal names the reference. Example: joule withdraw release acme --ref pi_123",
		flags:       []cli.Flag{&cli.StringFlag{Name: "ref", Usage: "`REFERENCE` of the payment or dispute (required)"}},
		run:         releasePayouts,
	})
}

func releasePayouts(in *invocation) error {
	ref, err := in.required("ref")
	if err != nil {
		return err
	}
	resp, err := call(in, Client.RestrictPayouts, &joulev1.RestrictPayoutsRequest{Key: in.idempotencyKey(), Customer: in.arg(0), Ref: ref})
	if err != nil {
		return err
	}
	if !resp.GetReplaced() {
		return failed(exitNotFound, "a refused withdrawal names the reference", "--ref: customer %s has no restriction %q", in.arg(0), short(ref))
	}
	return in.done(resp, 0, "%s no longer restricts the payouts of %s", ref, in.arg(0))
}

func withdrawalState(w *joulev1.Withdrawal) string {
	state := w.GetState()
	if by := w.GetClaimedBy(); by != "" {
		state = "claimed by " + by
	}
	if w.GetBlocked() != "" {
		state += ", blocked"
	}
	return state
}
