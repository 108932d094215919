package command

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/driver/join/invitation"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/tlsca"
)

func (b *builder) invite() *cli.Command {
	return b.command(leaf{
		name: "invite", usage: "print an invitation, with which machines join by `joule join`", run: invite,
		description: "Prices are the hosts' first offer; without them `joule join` asks. Example: joule invite --supplier home-lab --uses 40 --cpu 0.04 --memory 0.005",
		notFound:    "`joule supplier create NAME` makes a supplier",
		flags: append([]cli.Flag{
			&cli.StringFlag{Name: "supplier", Usage: "`NAME` of the supplier that the hosts earn for; default: your own"},
			&cli.StringFlag{Name: "class", Value: "crowd", Usage: "`CLASS` of the hosts: crowd or datacenter"},
			&cli.StringFlag{Name: "uses", Value: "1", Usage: "`NUMBER` of machines"},
			&cli.StringFlag{Name: "for", Value: "7d", Usage: "`TIME` for which it works"},
			&cli.StringFlag{Name: "login", Usage: "also give the supplier access under this `NAME`, and log the machine's root in with it"},
		}, offerFlags()...),
	})
}

func (b *builder) invitation() *cli.Command {
	return group("invitation", "invitations of `joule invite`",
		b.command(leaf{name: "list", usage: "list invitations, and how often each was used", run: listInvitations,
			flags: append(pageFlags("invitations"), &cli.StringFlag{Name: "supplier", Usage: "only those of the supplier with this `NAME`"})}),
		b.command(leaf{name: "revoke", usage: "let no more machines use an invitation", args: []string{"NUMBER"}, changing: true, run: revokeInvitation,
			notFound: "`joule host invitation list` has the numbers"}))
}

// invitationTerms reads the flags that the ledger keeps.
func (in *invocation) invitationTerms() (*joulev1.CreateInvitationRequest, error) {
	uses, err := parseUint("--uses", in.c.String("uses"), 1, ledger.InvitationUsesMax)
	if err != nil {
		return nil, err
	}
	if uses > 1 && in.c.IsSet("login") {
		return nil, invalid("", "--login: is for one machine, since it can withdraw the supplier's money (got --uses %d)", uses)
	}
	text := in.c.String("for")
	life, _ := time.ParseDuration(text)
	if days, err := strconv.ParseUint(strings.TrimSuffix(text, "d"), 10, 16); err == nil && strings.HasSuffix(text, "d") {
		life = time.Duration(days) * 24 * time.Hour
	}
	if life < time.Second || life.Milliseconds() > ledger.InvitationMsMax {
		return nil, invalid("", "--for: must be a time such as 7d or 2h, up to 366d (got %q)", short(text))
	}
	return &joulev1.CreateInvitationRequest{Key: in.deps.NewKey(), Supplier: in.c.String("supplier"), Class: strings.ToLower(in.c.String("class")), Uses: uint32(uses), ForMs: uint64(life.Milliseconds())}, nil
}

func invite(in *invocation) error {
	req, err := in.invitationTerms()
	if err != nil {
		return err
	}
	made := &invitation.Invitation{Secret: randomKey(), Offer: in.offerFlagValues()}
	if _, err := parseOffer(made.Offer); err != nil {
		return err
	}
	hash := sha256.Sum256([]byte(made.Secret))
	req.SecretSha256 = hash[:]
	resp, err := call(in, Client.CreateInvitation, req)
	if ExitCode(err) == exitInvalid && req.Supplier == "" { // a supplier's token would have named it
		return invalid("`joule supplier list` lists them", "--supplier: missing, and this token is no supplier's")
	} else if err != nil {
		return err
	}
	made.Servers = resp.Servers
	if len(made.Servers) == 0 {
		made.Servers = []string{in.c.String("addr")}
	}
	if made.CA, err = in.trustedPEM(); err != nil {
		return err
	}
	if made.Login, err = in.grantLogin(resp.Invitation.Supplier); err != nil {
		// Nobody has seen its secret, so it does no harm if this fails.
		_, _ = call(in, Client.RevokeInvitation, &joulev1.RevokeInvitationRequest{Key: in.deps.NewKey(), InvitationId: resp.Invitation.Id})
		return err
	}
	in.hint("invitation %d is for %s, until %s. As root there: apt install ./joule-host_*.deb && joule join INVITATION",
		resp.Invitation.Id, count(int(req.Uses), "machine"), moment(resp.Invitation.ExpiresUnixMs))
	if !slices.ContainsFunc(made.Servers, reachableFromAfar) {
		in.hint("only this machine can join: the invitation names %s. Set listen or api_advertise in server.hcl for others", made.Servers[0])
	}
	for _, note := range resp.Notes {
		in.hint("%s", note)
	}
	return in.value(map[string]any{"invitation": made.String(), "id": resp.Invitation.Id, "expires_unix_ms": resp.Invitation.ExpiresUnixMs, "notes": resp.Notes}, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, made)
		return err
	})
}

func reachableFromAfar(server string) bool {
	u, err := url.Parse(server)
	return err != nil || u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
}

// trustedPEM returns the certificates of --ca-file, to pass them on; "" without that flag.
func (in *invocation) trustedPEM() (string, error) {
	if path := in.c.String("ca-file"); path != "" {
		return tlsca.ReadPEM("--ca-file", path)
	}
	return "", nil
}

// grantLogin returns the token of the person that --login names; "" without that flag.
func (in *invocation) grantLogin(supplier string) (string, error) {
	if !in.c.IsSet("login") {
		return "", nil
	}
	credentials, secret, err := in.credentials()
	if err == nil {
		_, err = call(in, Client.GrantAccess, &joulev1.GrantAccessRequest{Key: in.deps.NewKey(), Name: in.c.String("login"), Role: "supplier", Subject: supplier, Credentials: credentials})
	}
	if ExitCode(err) == exitWaiting {
		in.hint("the login works once it is approved: %v", err)
		return secret, nil
	}
	return secret, err
}

func listInvitations(in *invocation) error {
	after, limit, err := in.page()
	if err != nil {
		return err
	}
	resp, err := call(in, Client.ListInvitations, &joulev1.ListInvitationsRequest{Supplier: in.c.String("supplier"), AfterId: after, PageSize: limit})
	if err != nil {
		return err
	}
	err = in.result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "NUMBER", Align: output.Right}, output.Column{Title: "SUPPLIER"}, output.Column{Title: "CLASS"},
			output.Column{Title: "USED"}, output.Column{Title: "EXPIRES"}, output.Column{Title: "STATE"})
		for _, i := range resp.Invitations {
			t.Row(idName(i.Id), i.Supplier, i.Class, fmt.Sprintf("%d of %d", i.Used, i.Uses), moment(i.ExpiresUnixMs), i.State)
		}
		return t.Write(w)
	})
	if err == nil && resp.More {
		return in.cut("there are more: --after %d", resp.Invitations[len(resp.Invitations)-1].Id)
	}
	return err
}

func revokeInvitation(in *invocation) error {
	id, err := in.number(0)
	if err != nil {
		return err
	}
	resp, err := call(in, Client.RevokeInvitation, &joulev1.RevokeInvitationRequest{Key: in.idempotencyKey(), InvitationId: id})
	if err != nil {
		return err
	}
	return in.done(resp, 0, "invitation %d is %s; %s joined by it", id, resp.State, count(int(resp.Used), "machine"))
}
