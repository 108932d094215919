package hosts

import (
	"crypto/sha256"
	"fmt"
	"io"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/driver/join/invitation"
	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/internal/lanaddr"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

func inviteCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "invite", Usage: "create an invitation for `joule join`", Run: invite,
		Description: "The prices become each host's first offer; without them, `joule join` prompts for prices. Example: joule invite --supplier home-lab --uses 40 --cpu 0.04 --memory 0.005",
		NotFound:    "`joule supplier create NAME` makes a supplier, and so does --create-supplier",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "supplier", Usage: "`NAME` of the supplier who owns the hosts (default: your own)"},
			&cli.BoolFlag{Name: "create-supplier", Usage: "create the supplier if it doesn't exist", DisableDefaultText: true},
			&cli.StringFlag{Name: "class", Value: "crowd", Usage: "`CLASS` of the hosts: crowd or datacenter"},
			&cli.StringFlag{Name: "uses", Value: "1", Usage: "`NUMBER` of machines"},
			&cli.StringFlag{Name: "for", Value: "7d", Usage: "`TIME` until the invitation expires"},
			&cli.StringSliceFlag{Name: "registry", Usage: "IP `ADDRESS` of a private registry, such as 10.0.0.1:5000, which the supplier is asked to allow; may be repeated"},
			&cli.StringFlag{Name: "login", Usage: "also create a supplier login with this `NAME`, and log the machine's root user in with it"},
		}, offerFlags()...),
	})
}

func invitationCommand(b *frame.Builder) *cli.Command {
	return frame.Group("invitation", "list and revoke invitations from `joule invite`",
		b.Command(frame.Leaf{Name: "list", Usage: "list invitations, and how often each was used", Run: listInvitations,
			Flags: append(frame.PageFlags("invitations"), &cli.StringFlag{Name: "supplier", Usage: "only for the supplier with this `NAME`"})}),
		b.Command(frame.Leaf{Name: "revoke", Usage: "revoke an invitation", Args: []string{"NUMBER"}, Changing: true, Run: revokeInvitation,
			NotFound: "`joule host invitation list` has the numbers"}))
}

// invitationTerms reads the flags that the ledger keeps.
func invitationTerms(in *frame.Invocation) (*joulev1.CreateInvitationRequest, error) {
	uses, err := frame.ParseUint("--uses", in.CLI.String("uses"), 1, ledger.InvitationUsesMax)
	if err != nil {
		return nil, err
	}
	if uses > 1 && in.CLI.IsSet("login") {
		return nil, frame.Invalidf("", "--login: works for one machine only, because the login can withdraw the supplier's money (got --uses %d)", uses)
	}
	text := in.CLI.String("for")
	life, _ := durations.Parse(text)
	if life < time.Second || life.Milliseconds() > ledger.InvitationMsMax {
		return nil, frame.Invalidf("", "--for: must be a time such as 7d or 2h, up to 366d (got %q)", frame.Short(text))
	}
	return &joulev1.CreateInvitationRequest{Key: in.Deps.NewKey(), Supplier: in.CLI.String("supplier"), Class: strings.ToLower(in.CLI.String("class")), Uses: uint32(uses), ForMs: uint64(life.Milliseconds())}, nil
}

func invite(in *frame.Invocation) error {
	req, err := invitationTerms(in)
	if err != nil {
		return err
	}
	made := &invitation.Invitation{Secret: frame.RandomKey(), Offer: offerFlagValues(in)}
	if _, err := parseOffer(made.Offer); err != nil {
		return err
	}
	made.Registries = in.CLI.StringSlice("registry")
	for _, address := range made.Registries {
		if err := lanaddr.Check(address); err != nil {
			return frame.Invalidf("suppliers can list a registry's name in images.registries of hostd.hcl", "--registry: %v", err)
		}
	}
	hash := sha256.Sum256([]byte(made.Secret))
	req.SecretSha256 = hash[:]
	resp, err := frame.Call(in, frame.Client.CreateInvitation, req)
	if frame.ExitCode(err) == frame.ExitNotFound && in.CLI.Bool("create-supplier") {
		resp, err = inviteNewSupplier(in, req)
	}
	if frame.ExitCode(err) == frame.ExitInvalid && req.Supplier == "" { // a supplier's token would have named it
		return frame.Invalidf("`joule supplier list` lists them", "--supplier: missing, and this token doesn't belong to a supplier")
	} else if err != nil {
		return err
	}
	made.Bucket = resp.BucketHost
	made.Servers = resp.Servers
	if len(made.Servers) == 0 {
		made.Servers = []string{in.CLI.String("addr")}
	}
	if made.CA, err = in.TrustedPEM(); err != nil {
		return err
	}
	if made.Login, err = grantLogin(in, resp.Invitation.Supplier); err != nil {
		// Nobody has seen its secret, so it does no harm if this fails.
		_, _ = frame.Call(in, frame.Client.RevokeInvitation, &joulev1.RevokeInvitationRequest{Key: in.Deps.NewKey(), InvitationId: resp.Invitation.Id})
		return err
	}
	in.Hint("invitation %d is for %s, until %s. As root there: apt install ./joule-host_*.deb && joule join INVITATION",
		resp.Invitation.Id, render.Count(int(req.Uses), "machine"), render.Moment(resp.Invitation.ExpiresUnixMs))
	if !slices.ContainsFunc(made.Servers, reachableFromAfar) {
		in.Hint("only this machine can join: the invitation names %s. Set listen or api_advertise in server.hcl for others", made.Servers[0])
	}
	for _, note := range resp.Notes {
		in.Hint("%s", note)
	}
	return in.Value(map[string]any{"invitation": made.String(), "id": resp.Invitation.Id, "expires_unix_ms": resp.Invitation.ExpiresUnixMs, "notes": resp.Notes}, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, made)
		return err
	})
}

// inviteNewSupplier creates the supplier that an invitation names, and then the invitation.
func inviteNewSupplier(in *frame.Invocation, req *joulev1.CreateInvitationRequest) (*joulev1.CreateInvitationResponse, error) {
	_, err := frame.Call(in, frame.Client.CreateSupplier, &joulev1.CreateSupplierRequest{Key: in.Deps.NewKey(), Name: req.Supplier})
	if err != nil {
		return nil, err
	}
	in.Hint("created the supplier %s", req.Supplier)
	req.Key = in.Deps.NewKey()
	return frame.Call(in, frame.Client.CreateInvitation, req)
}

func reachableFromAfar(server string) bool {
	u, err := url.Parse(server)
	return err != nil || u.Hostname() != "localhost" && !net.ParseIP(u.Hostname()).IsLoopback()
}

// grantLogin returns the token of the person that --login names; "" without that flag.
func grantLogin(in *frame.Invocation, supplier string) (string, error) {
	if !in.CLI.IsSet("login") {
		return "", nil
	}
	credentials, secret, err := in.Credentials()
	if err == nil {
		_, err = frame.Call(in, frame.Client.GrantAccess, &joulev1.GrantAccessRequest{Key: in.Deps.NewKey(), Name: in.CLI.String("login"), Role: "supplier", Subject: supplier, Credentials: credentials})
	}
	if frame.ExitCode(err) == frame.ExitWaiting {
		in.Hint("the login works once it is approved: %v", err)
		return secret, nil
	}
	return secret, err
}

func listInvitations(in *frame.Invocation) error {
	after, limit, err := in.Page()
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ListInvitations, &joulev1.ListInvitationsRequest{Supplier: in.CLI.String("supplier"), AfterId: after, PageSize: limit})
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "NUMBER", Align: output.Right}, output.Column{Title: "SUPPLIER"}, output.Column{Title: "CLASS"},
			output.Column{Title: "USED"}, output.Column{Title: "EXPIRES"}, output.Column{Title: "STATE"})
		for _, i := range resp.Invitations {
			t.Row(render.IDName(i.Id), i.Supplier, i.Class, fmt.Sprintf("%d of %d", i.Used, i.Uses), render.Moment(i.ExpiresUnixMs), i.State)
		}
		return t.Write(w)
	})
	if err == nil && resp.More {
		return in.Incomplete("there are more: --after %d", resp.Invitations[len(resp.Invitations)-1].Id)
	}
	return err
}

func revokeInvitation(in *frame.Invocation) error {
	id, err := in.NumberArg(0)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.RevokeInvitation, &joulev1.RevokeInvitationRequest{Key: in.IdempotencyKey(), InvitationId: id})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "invitation %d is %s; %s joined by it", id, resp.State, render.Count(int(resp.Used), "machine"))
}
