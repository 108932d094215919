package admin

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/order"
)

const hintPeople = "`joule access list` lists the users; users from a tokens_file are changed in that file"

func roleFlag() cli.Flag {
	return &cli.StringFlag{Name: "role", Usage: "`ROLE`: operator (full access), auditor (read-only), cashier (records payments), customer or supplier (own data only), or gateway (reads service routes) (required)"}
}

func role(in *frame.Invocation) (access.Role, error) {
	text, err := in.Required("role")
	if err != nil {
		return 0, err
	}
	role, err := access.ParseRole(strings.ToLower(text))
	if err != nil {
		return 0, frame.Invalidf("", "--role: must be operator, auditor, cashier, customer, supplier or gateway (got %q)", frame.Short(text))
	}
	return role, nil
}

func accessCommand(b *frame.Builder) *cli.Command {
	credentials := func(more ...cli.Flag) []cli.Flag {
		return append(more,
			&cli.StringFlag{Name: "expires", Usage: "expiry `TIME`: a date (2027-03-31), a timestamp, or a duration (90d, 12h)"},
			&cli.StringFlag{Name: "public-key", Usage: "`FILE` with the Ed25519 SSH key that signs this user's admin commands, such as id_ed25519.pub"})
	}
	return frame.Group("access", "manage users, roles and tokens",
		b.Command(frame.Leaf{
			Name: "create", Usage: "add a user and print their token once", Args: []string{"NAME"}, Changing: true,
			Description: "Takes effect on all servers at once. The servers store only the token's hash. Example: joule access create ann --role auditor --expires 90d",
			Flags:       credentials(roleFlag(), &cli.StringFlag{Name: "subject", Usage: "the customer's or supplier's `NAME`"}),
			NotFound:    frame.HintAccounts, Exists: "`joule access rotate NAME` gives a user a new token; a revoked name can't be reused", Run: createAccess,
		}),
		b.Command(frame.Leaf{Name: "list", Usage: "list users and their roles", Flags: frame.PageFlags("people"), Run: listAccess}),
		b.Command(frame.Leaf{
			Name: "revoke", Usage: "revoke a user's access permanently", Args: []string{"NAME"}, Changing: true, NotFound: hintPeople,
			Run: func(in *frame.Invocation) error {
				resp, err := frame.Call(in, frame.Client.RevokeAccess, &joulev1.RevokeAccessRequest{Key: in.IdempotencyKey(), Name: in.Arg(0)})
				if err != nil {
					return err
				}
				err = in.Done(resp, 0, "the access of %s is revoked", in.Arg(0))
				hintLeftovers(in, resp.GetPerson())
				return err
			},
		}),
		b.Command(frame.Leaf{
			Name: "rotate", Usage: "replace a user's token and print the new token once", Args: []string{"NAME"}, Changing: true,
			Description: "The old token stops working at once; a token in a tokens_file must be deleted there. Users may rotate their own tokens. Example: joule access rotate ann --keep-token --expires 90d",
			Flags:       credentials(&cli.BoolFlag{Name: "keep-token", Usage: "change only the key or the expiry", DisableDefaultText: true}),
			NotFound:    hintPeople, Run: rotateAccess,
		}),
		webSessionsCommand(b), signOutCommand(b))
}

func createAccess(in *frame.Invocation) error {
	role, err := role(in)
	if err != nil {
		return err
	}
	if role.HasSubject() {
		if _, err := in.Required("subject"); err != nil {
			return err
		}
	}
	credentials, secret, err := in.Credentials()
	if err != nil {
		return err
	}
	_, err = frame.Call(in, frame.Client.GrantAccess, &joulev1.GrantAccessRequest{Key: in.IdempotencyKey(), Name: in.Arg(0), Role: role.String(), Subject: in.CLI.String("subject"), Credentials: credentials})
	return printToken(in, secret, err)
}

func rotateAccess(in *frame.Invocation) error {
	credentials, secret, err := in.Credentials()
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.RotateAccess, &joulev1.RotateAccessRequest{Key: in.IdempotencyKey(), Name: in.Arg(0), Credentials: credentials})
	switch {
	case secret == "" && err == nil:
		return in.Done(resp, 0, "the access of %s is changed", in.Arg(0))
	case secret == "":
		return err
	}
	err = printToken(in, secret, err)
	if in.Login == nil || in.Login.Person != in.Arg(0) {
		return err
	}
	switch frame.ExitCode(err) {
	case 0:
		return in.Login.SaveToken(secret)
	case frame.ExitWaiting, frame.ExitUnavailable:
		in.Hint("your context still has the old token; after approval, run `joule login URL` with the new token")
	}
	return err
}

// printToken prints a new token unless the call has failed for certain. Nobody keeps the token,
// so it must also be printed when the order waits, or when its outcome is unknown.
func printToken(in *frame.Invocation, secret string, outcome error) error {
	waiting := frame.WaitingOrder(outcome)
	switch {
	case waiting != nil:
		in.Hint("%s; the token works after approval: joule approve %d", waiting.Message, waiting.Order)
		outcome = &frame.CommandEnded{Exit: frame.ExitWaiting}
	case frame.ExitCode(outcome) == frame.ExitUnavailable:
		outcome = frame.Failf(frame.ExitUnavailable, "the token works only if the command was executed: check `joule audit-log`", "%v", outcome)
	case outcome != nil:
		return outcome
	}
	v := map[string]any{"name": in.Arg(0), "token": secret}
	if waiting != nil {
		v["order_id"], v["state"] = waiting.Order, "waiting"
	}
	printSecret := func(w io.Writer) error {
		_, err := fmt.Fprintln(w, secret)
		return err
	}
	if err := in.Value(v, printSecret); err != nil {
		return err
	}
	return outcome
}

func listAccess(in *frame.Invocation) error {
	after, limit, err := in.Page()
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ListAccess, &joulev1.ListAccessRequest{AfterId: after, PageSize: limit})
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "NAME"}, output.Column{Title: "ROLE"}, output.Column{Title: "STATE"}, output.Column{Title: "EXPIRES"}, output.Column{Title: "ADDED BY"}, output.Column{Title: "SSH KEY"})
		for _, p := range slices.Concat(resp.People, resp.FromFile) {
			by := p.CreatedBy
			if p.Id == 0 {
				by = "(this server)"
			}
			t.Row(p.Name, render.RoleOf(p), p.State, render.Moment(p.ExpiresUnixMs), by, cmp.Or(order.Fingerprint(p.PublicKey), "-"))
		}
		return t.Write(w)
	})
	if resp.More {
		return errors.Join(err, in.Incomplete("there are more users: --after %d", after+limit))
	}
	return err
}
