package admin

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/order"
)

func policyApprovalsCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "approvals", Usage: "set how many operators must approve changes to money and rules", Changing: true,
		Description: "Omitted flags keep their values. Example: joule policy approvals --operators 2 --above 100 --signed",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "operators", Usage: "`NUMBER` of operators who must agree, including the requester; 1 disables approvals"},
			&cli.StringFlag{Name: "above", Usage: "amounts up to this value in `USD` need no approval"},
			&cli.BoolFlag{Name: "signed", Usage: "require SSH signatures on changes to money and rules; --signed=false turns this off", DisableDefaultText: true},
		},
		Insufficient: "joule access create NAME --role operator --public-key FILE", Run: setApprovals,
	})
}

func policyBoundsCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "bounds", Usage: "set sanity checks that reject mistyped exchange rates and stake policies", Changing: true,
		Description: "Omitted flags keep their values. Example: joule policy bounds --rate 25% --keep-suppliers",
		Flags: []cli.Flag{
			&cli.StringFlag{Name: "rate", Usage: "largest `SHARE` by which the higher of the old and new rates may exceed the lower; 0% disables the check"},
			&cli.BoolFlag{Name: "keep-suppliers", Usage: "reject a rate or policy that leaves a supplier short of stake; --keep-suppliers=false turns this off", DisableDefaultText: true},
		},
		Run: setBounds,
	})
}

// policyToChange returns the policies in force, for a command that needs one of the flags.
func policyToChange(in *frame.Invocation, flags ...string) (*joulev1.GetPolicyResponse, error) {
	if !slices.ContainsFunc(flags, in.CLI.IsSet) {
		return nil, frame.Invalidf("`joule policy show` shows the current policy", "one of --%s is required", strings.Join(flags, ", --"))
	}
	return frame.Call(in, frame.Client.GetPolicy, &joulev1.GetPolicyRequest{})
}

func setApprovals(in *frame.Invocation) error {
	now, err := policyToChange(in, "operators", "above", "signed")
	if err != nil {
		return err
	}
	p := cmp.Or(now.Approvals, &joulev1.ApprovalPolicy{})
	if in.CLI.IsSet("operators") {
		n, err := frame.ParseUint("--operators", in.CLI.String("operators"), 1, ledger.QuorumMax)
		p.Operators = uint32(n)
		if err != nil {
			return err
		}
	}
	if in.CLI.IsSet("above") {
		if p.AboveNusd, err = money.Parse(money.USD, "--above", in.CLI.String("above")); err != nil {
			return err
		}
	}
	if in.CLI.IsSet("signed") {
		p.Signed = in.CLI.Bool("signed")
	}
	resp, err := frame.Call(in, frame.Client.SetApprovals, &joulev1.SetApprovalsRequest{Key: in.IdempotencyKey(), Policy: p})
	if in.CLI.Bool("signed") && (err == nil || frame.WaitingOrder(err) != nil) {
		in.Hint("signatures can't be bypassed, so keep more than %d operators with keys: with too few left, no rule can ever change", p.Operators)
	}
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "approvals set: %s", approvalWords(p))
}

func approvalWords(p *joulev1.ApprovalPolicy) string {
	_, words := order.Setting(&ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: uint8(p.GetOperators()), Above: ledger.NUSD(p.GetAboveNusd()), Signed: p.GetSigned()}})
	return words
}

func setBounds(in *frame.Invocation) error {
	now, err := policyToChange(in, "rate", "keep-suppliers")
	if err != nil {
		return err
	}
	b := cmp.Or(now.Bounds, &joulev1.Bounds{})
	if in.CLI.IsSet("rate") {
		if b.RatePpm, err = money.ParseFactor("--rate", in.CLI.String("rate")); err != nil {
			return err
		}
	}
	if in.CLI.IsSet("keep-suppliers") {
		b.KeepSuppliers = in.CLI.Bool("keep-suppliers")
	}
	resp, err := frame.Call(in, frame.Client.SetBounds, &joulev1.SetBoundsRequest{Key: in.IdempotencyKey(), Bounds: b})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "bounds set: %s", boundsWords(b))
}

func boundsWords(b *joulev1.Bounds) string {
	_, words := order.Setting(&ledger.SetBounds{Bounds: ledger.Bounds{RatePPM: b.GetRatePpm(), KeepSuppliers: b.GetKeepSuppliers()}})
	return words
}

// confirmSlips shows a person at a terminal what looks mistyped in a rate or a stake policy, and
// asks whether to go on. Scripts aren't asked.
func confirmSlips(in *frame.Invocation, req *joulev1.CheckSlipsRequest) error {
	if !in.CanAsk() || in.CLI.Bool("yes") {
		return nil
	}
	resp, err := frame.Call(in, func(c frame.Client, ctx context.Context, req *joulev1.CheckSlipsRequest) (*joulev1.CheckSlipsResponse, error) {
		resp, err := c.CheckSlips(ctx, req)
		if code := frame.ExitCode(err); connect.CodeOf(err) == connect.CodeUnimplemented || code == frame.ExitNotFound || code == frame.ExitForbidden {
			return nil, nil // an older server, or a caller whom the command itself will refuse
		}
		return resp, err
	}, req)
	if err != nil {
		return err
	}
	return in.ConfirmWarnings(resp.GetWarnings()...)
}
