package command

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"connectrpc.com/connect"
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/order"
)

func (b *builder) policyApprovals() *cli.Command {
	return b.command(leaf{
		name: "approvals", usage: "set how many operators must agree on money and rules", changing: true,
		description: "Flags that are left out keep their values. Example: joule policy approvals --operators 2 --above 100 --signed",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "operators", Usage: "`NUMBER` of operators that must agree, the giver included; 1: nothing waits"},
			&cli.StringFlag{Name: "above", Usage: "money up to this value in `USD` needs no approval"},
			&cli.BoolFlag{Name: "signed", Usage: "orders on money and rules must be signed with SSH keys; --signed=false ends that", DisableDefaultText: true},
		},
		insufficient: "joule access create NAME --role operator --public-key FILE", run: setApprovals,
	})
}

func (b *builder) policyBounds() *cli.Command {
	return b.command(leaf{
		name: "bounds", usage: "have the ledger refuse rates and stake policies that look mistyped", changing: true,
		description: "Flags that are left out keep their values. Example: joule policy bounds --rate 25% --keep-suppliers",
		flags: []cli.Flag{
			&cli.StringFlag{Name: "rate", Usage: "the higher of an old and a new rate may exceed the lower by this `SHARE`; 0%: no bound"},
			&cli.BoolFlag{Name: "keep-suppliers", Usage: "no rate or policy may leave a supplier short of stake; --keep-suppliers=false ends that", DisableDefaultText: true},
		},
		run: setBounds,
	})
}

// policyToChange returns the policies in force, for a command that needs one of the flags.
func (in *invocation) policyToChange(flags ...string) (*joulev1.GetPolicyResponse, error) {
	if !slices.ContainsFunc(flags, in.c.IsSet) {
		return nil, invalid("`joule policy show` shows what is in force", "one of --%s is required", strings.Join(flags, ", --"))
	}
	return call(in, Client.GetPolicy, &joulev1.GetPolicyRequest{})
}

func setApprovals(in *invocation) error {
	now, err := in.policyToChange("operators", "above", "signed")
	if err != nil {
		return err
	}
	p := cmp.Or(now.Approvals, &joulev1.ApprovalPolicy{})
	if in.c.IsSet("operators") {
		n, err := parseUint("--operators", in.c.String("operators"), 1, ledger.QuorumMax)
		p.Operators = uint32(n)
		if err != nil {
			return err
		}
	}
	if in.c.IsSet("above") {
		if p.AboveNusd, err = money.Parse(money.USD, "--above", in.c.String("above")); err != nil {
			return err
		}
	}
	if in.c.IsSet("signed") {
		p.Signed = in.c.Bool("signed")
	}
	resp, err := call(in, Client.SetApprovals, &joulev1.SetApprovalsRequest{Key: in.idempotencyKey(), Policy: p})
	if in.c.Bool("signed") && (err == nil || waitingOrder(err) != nil) {
		in.hint("nothing gets past signatures, so keep more than %d operators with keys: with too few left, no rule can ever change", p.Operators)
	}
	if err != nil {
		return err
	}
	return in.done(resp, 0, "approvals set: %s", approvalWords(p))
}

func approvalWords(p *joulev1.ApprovalPolicy) string {
	_, words := order.Setting(&ledger.SetApprovals{ApprovalPolicy: ledger.ApprovalPolicy{Operators: uint8(p.GetOperators()), Above: ledger.NUSD(p.GetAboveNusd()), Signed: p.GetSigned()}})
	return words
}

func setBounds(in *invocation) error {
	now, err := in.policyToChange("rate", "keep-suppliers")
	if err != nil {
		return err
	}
	b := cmp.Or(now.Bounds, &joulev1.Bounds{})
	if in.c.IsSet("rate") {
		if b.RatePpm, err = money.ParseFactor("--rate", in.c.String("rate")); err != nil {
			return err
		}
	}
	if in.c.IsSet("keep-suppliers") {
		b.KeepSuppliers = in.c.Bool("keep-suppliers")
	}
	resp, err := call(in, Client.SetBounds, &joulev1.SetBoundsRequest{Key: in.idempotencyKey(), Bounds: b})
	if err != nil {
		return err
	}
	return in.done(resp, 0, "bounds set: %s", boundsWords(b))
}

func boundsWords(b *joulev1.Bounds) string {
	_, words := order.Setting(&ledger.SetBounds{Bounds: ledger.Bounds{RatePPM: b.GetRatePpm(), KeepSuppliers: b.GetKeepSuppliers()}})
	return words
}

// confirmSlips shows a person at a terminal what looks mistyped in a rate or a stake policy, and
// asks whether to go on. Scripts aren't asked.
func (in *invocation) confirmSlips(req *joulev1.CheckSlipsRequest) error {
	if !in.canAsk() || in.c.Bool("yes") {
		return nil
	}
	resp, err := call(in, func(c Client, ctx context.Context, req *joulev1.CheckSlipsRequest) (*joulev1.CheckSlipsResponse, error) {
		resp, err := c.CheckSlips(ctx, req)
		if code := ExitCode(err); connect.CodeOf(err) == connect.CodeUnimplemented || code == exitNotFound || code == exitForbidden {
			return nil, nil // an older server, or a caller whom the command itself will refuse
		}
		return resp, err
	}, req)
	if len(resp.GetWarnings()) == 0 {
		return err
	}
	for _, warning := range resp.Warnings {
		_, _ = fmt.Fprintf(in.deps.Err, "joule: warning: %s\n", output.Clean(warning))
	}
	if !in.askYes("Set it all the same?") {
		return invalid("", "not confirmed: nothing has changed")
	}
	return nil
}

// canAsk reports whether a person is there to answer questions.
func (in *invocation) canAsk() bool { return in.deps.Ask != nil && !in.json }

// askYes asks the person at the terminal. Anything but yes is no.
func (in *invocation) askYes(format string, args ...any) bool {
	answer, _ := in.deps.Ask(in.c.Context, fmt.Sprintf(format+" [y/N] ", args...))
	return slices.Contains([]string{"y", "yes"}, strings.ToLower(strings.TrimSpace(answer)))
}
