package command

import (
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/cli/sshkey"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/order"
)

const hintPeople = "`joule access list` lists the people; those of a tokens_file are changed in that file"

func roleFlag() cli.Flag {
	return &cli.StringFlag{Name: "role", Usage: "`ROLE`: operator (everything), auditor (reads everything), cashier (books payments), customer or supplier (what is their own), or gateway (where services run) (required)"}
}

func (in *invocation) role() (access.Role, error) {
	text, err := in.required("role")
	if err != nil {
		return 0, err
	}
	role, err := access.ParseRole(strings.ToLower(text))
	if err != nil {
		return 0, invalid("", "--role: must be operator, auditor, cashier, customer, supplier or gateway (got %q)", short(text))
	}
	return role, nil
}

func (b *builder) access() *cli.Command {
	credentials := func(more ...cli.Flag) []cli.Flag {
		return append(more,
			&cli.StringFlag{Name: "expires", Usage: "the access ends after this `TIME`: a day (2027-03-31), a moment, or a duration (90d, 12h)"},
			&cli.StringFlag{Name: "public-key", Usage: "`FILE` with the Ed25519 SSH key that signs this person's orders, such as id_ed25519.pub"})
	}
	return group("access", "people and programs in the ledger, with their roles and tokens",
		b.command(leaf{
			name: "create", usage: "add a person, and print their token once", args: []string{"NAME"}, changing: true,
			description: "It holds on all servers at once. They keep only the token's hash. Example: joule access create ann --role auditor --expires 90d",
			flags:       credentials(roleFlag(), &cli.StringFlag{Name: "subject", Usage: "the customer's or supplier's `NAME`"}),
			notFound:    hintAccounts, exists: "`joule access rotate NAME` gives a person a new token; a revoked name stays taken", run: createAccess,
		}),
		b.command(leaf{name: "list", usage: "list who has access", flags: pageFlags("people"), run: listAccess}),
		b.command(leaf{
			name: "revoke", usage: "end a person's access for good", args: []string{"NAME"}, changing: true, notFound: hintPeople,
			run: func(in *invocation) error {
				resp, err := call(in, Client.RevokeAccess, &joulev1.RevokeAccessRequest{Key: in.idempotencyKey(), Name: in.arg(0)})
				if err != nil {
					return err
				}
				return in.done(resp, 0, "the access of %s is revoked", in.arg(0))
			},
		}),
		b.command(leaf{
			name: "rotate", usage: "replace a person's token, and print the new one once", args: []string{"NAME"}, changing: true,
			description: "The old token ends at once; one in a tokens_file must be deleted there. Anybody may rotate their own. Example: joule access rotate ann --keep-token --expires 90d",
			flags:       credentials(&cli.BoolFlag{Name: "keep-token", Usage: "change only the key or the expiry", DisableDefaultText: true}),
			notFound:    hintPeople, run: rotateAccess,
		}),
		b.webSessions(), b.signOut())
}

// credentials reads the flags, and makes a token unless --keep-token is given.
func (in *invocation) credentials() (c *joulev1.Credentials, secret string, err error) {
	c = &joulev1.Credentials{}
	if c.ExpiresUnixMs, err = in.expiry(); err != nil {
		return nil, "", err
	}
	if in.c.IsSet("public-key") {
		if c.PublicKey, err = sshkey.ReadPublic(in.c.String("public-key")); err != nil {
			return nil, "", invalid("`ssh-keygen -t ed25519` makes a key", "--public-key: %v", err)
		}
	}
	if in.c.Bool("keep-token") {
		return c, "", nil
	}
	secret, entry, err := in.deps.NewToken("new", access.Operator, "") // only the secret and its hash are used
	if err == nil {
		c.TokenSha256, err = hex.DecodeString(entry.SHA256)
	}
	return c, secret, err
}

// expiry reads --expires as Unix milliseconds; 0 if it isn't set.
func (in *invocation) expiry() (int64, error) {
	if !in.c.IsSet("expires") {
		return 0, nil
	}
	text, now := in.c.String("expires"), time.Now()
	_, at, _ := in.timeFlag("expires")
	if d, err := time.ParseDuration(text); err == nil {
		at = now.Add(d).UnixMilli()
	} else if days, err := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); err == nil && strings.HasSuffix(text, "d") {
		at = now.AddDate(0, 0, int(days)).UnixMilli()
	}
	if at <= now.UnixMilli() {
		return 0, invalid("", "--expires: must be in the future: a day such as %s, a moment, or a duration such as 90d (got %q)", now.AddDate(0, 3, 0).Format(time.DateOnly), short(text))
	}
	return at, nil
}

func createAccess(in *invocation) error {
	role, err := in.role()
	if err != nil {
		return err
	}
	if role.HasSubject() {
		if _, err := in.required("subject"); err != nil {
			return err
		}
	}
	credentials, secret, err := in.credentials()
	if err != nil {
		return err
	}
	_, err = call(in, Client.GrantAccess, &joulev1.GrantAccessRequest{Key: in.idempotencyKey(), Name: in.arg(0), Role: role.String(), Subject: in.c.String("subject"), Credentials: credentials})
	return in.printToken(secret, err)
}

func rotateAccess(in *invocation) error {
	credentials, secret, err := in.credentials()
	if err != nil {
		return err
	}
	resp, err := call(in, Client.RotateAccess, &joulev1.RotateAccessRequest{Key: in.idempotencyKey(), Name: in.arg(0), Credentials: credentials})
	switch {
	case secret == "" && err == nil:
		return in.done(resp, 0, "the access of %s is changed", in.arg(0))
	case secret == "":
		return err
	}
	err = in.printToken(secret, err)
	if in.login == nil || in.login.Person != in.arg(0) {
		return err
	}
	switch ExitCode(err) {
	case 0:
		return in.login.SaveToken(secret)
	case exitWaiting, exitUnavailable:
		in.hint("your context still has the old token; once the order is done, give the new one to `joule login URL`")
	}
	return err
}

// printToken prints a new token unless the call has failed for certain. Nobody keeps the token,
// so it must also be printed when the order waits, or when its outcome is unknown.
func (in *invocation) printToken(secret string, outcome error) error {
	waiting := waitingOrder(outcome)
	switch {
	case waiting != nil:
		in.hint("%s; the token works once it is done: joule approve %d", waiting.Message, waiting.Order)
		outcome = &commandEnded{exit: exitWaiting}
	case ExitCode(outcome) == exitUnavailable:
		outcome = failed(exitUnavailable, "the token works only if the order was carried out: `joule audit-log` shows that", "%v", outcome)
	case outcome != nil:
		return outcome
	}
	v := map[string]any{"name": in.arg(0), "token": secret}
	if waiting != nil {
		v["order_id"], v["state"] = waiting.Order, "waiting"
	}
	printSecret := func(w io.Writer) error {
		_, err := fmt.Fprintln(w, secret)
		return err
	}
	if err := in.value(v, printSecret); err != nil {
		return err
	}
	return outcome
}

func listAccess(in *invocation) error {
	after, limit, err := in.page()
	if err != nil {
		return err
	}
	resp, err := call(in, Client.ListAccess, &joulev1.ListAccessRequest{AfterId: after, PageSize: limit})
	if err != nil {
		return err
	}
	err = in.result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "NAME"}, output.Column{Title: "ROLE"}, output.Column{Title: "STATE"}, output.Column{Title: "EXPIRES"}, output.Column{Title: "ADDED BY"}, output.Column{Title: "SSH KEY"})
		for _, p := range slices.Concat(resp.People, resp.FromFile) {
			by := p.CreatedBy
			if p.Id == 0 {
				by = "(this server)"
			}
			t.Row(p.Name, roleOf(p), p.State, moment(p.ExpiresUnixMs), by, cmp.Or(order.Fingerprint(p.PublicKey), "-"))
		}
		return t.Write(w)
	})
	if resp.More {
		return errors.Join(err, in.cut("there are more people: --after %d", after+limit))
	}
	return err
}

func roleOf(p *joulev1.Person) string { return strings.TrimSpace(p.GetRole() + " " + p.GetSubject()) }
