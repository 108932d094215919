package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/cli/serversetup"
	"github.com/joulecloud/joule/internal/geo"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/provision"
)

func gatewaySubcommands(b *frame.Builder) []*cli.Command {
	return []*cli.Command{
		b.Command(frame.Leaf{
			Name: "invite", Usage: "print a join token for another gateway", Args: []string{"NAME"}, Run: inviteGateway,
			Description: "The token works once, within an hour. Example: joule gateway invite tokyo --address 203.0.113.7 --coordinates 35.7,139.7",
			Flags: append(gatewayFlags(),
				frame.TextFlag("address", "DNS name or IP `ADDRESS` at which hosts and users reach the gateway (required)"),
				frame.TextFlag("domain", "serve apps below this `DOMAIN` with the default settings, instead of --like"),
				frame.TextFlag("acme-email", "with --domain, serve HTTPS: accept the terms of Let's Encrypt, with this contact `ADDRESS`")),
		}),
		b.Command(frame.Leaf{
			Name: "join", Usage: "make this machine an invited gateway", Args: []string{"TOKEN"}, Wraps: true, Run: joinGateway,
			Description: "TOKEN may be @FILE. Fetches the gateway's own token, and the other gateways' settings and certificates. With the package joule-server, it starts the gateway.",
			Flags: []cli.Flag{
				&cli.StringFlag{Name: "dir", Value: filepath.Dir(serversetup.DefaultConfig), Usage: "`DIRECTORY` in which to create the directory gateway, with gateway.hcl"},
				frame.TextFlag("bind", "`IP` to listen on for users and hosts (default: all interfaces)"),
			},
		}),
		b.Command(frame.Leaf{Name: "list", Usage: "list gateways and their health", Run: listGateways}),
		b.Command(frame.Leaf{
			Name: "remove", Usage: "end a gateway's access", Args: []string{"NAME"}, Run: removeGateway,
			Description: "Revokes its token, and hosts disconnect from it. Take its address out of DNS first. Example: joule gateway remove tokyo --yes",
			Flags:       []cli.Flag{frame.YesFlag("confirm removing the gateway (required)")},
		}),
	}
}

// gatewayFlags describe an invited gateway.
func gatewayFlags() []cli.Flag {
	return []cli.Flag{
		frame.TextFlag("like", "another gateway's configuration `FILE`, whose settings and certificates the new gateway gets (default: this machine's gateway, or else the settings of joule server init)"),
		frame.TextFlag("coordinates", "the gateway's `LATITUDE,LONGITUDE`, by which it can refute hosts' countries"),
	}
}

// gatewaySettings returns what the flags give a new gateway. Without a config, the server supplies it.
func gatewaySettings(in *frame.Invocation) (*joulev1.GatewayFiles, error) {
	like, domain, email := in.CLI.String("like"), in.CLI.String("domain"), in.CLI.String("acme-email")
	switch {
	case domain != "" && like != "":
		return nil, frame.Invalidf("", "--domain, --like: give only one")
	case domain != "":
		return provision.DefaultGateway(domain, email).PackGateway()
	case email != "":
		return nil, frame.Invalidf("", "--acme-email: needs --domain")
	}
	config, err := provision.ReadConfig(cmp.Or(like, serversetup.DefaultGatewayConfig))
	if like == "" && errors.Is(err, os.ErrNotExist) {
		return &joulev1.GatewayFiles{}, nil
	}
	if like == "" && errors.Is(err, os.ErrPermission) {
		return nil, frame.Invalidf("run as root, or give --domain or --like", "this machine's gateway settings can't be read: %v", err)
	}
	if err != nil {
		return nil, frame.Invalidf("", "--like: %v", err)
	}
	if config.Get("domain") == "" {
		return nil, frame.Invalidf("", "--like: %s sets no domain, so it is no gateway's configuration", cmp.Or(like, serversetup.DefaultGatewayConfig))
	}
	files, err := config.PackGateway()
	if err != nil {
		return nil, frame.Invalidf("", "--like: %v", err)
	}
	return files, nil
}

func readCoordinates(in *frame.Invocation) (coordinates []float64, _ error) {
	text := in.CLI.String("coordinates")
	if text == "" {
		return nil, nil
	}
	bad := frame.Invalidf("", "--coordinates: must be a latitude and a longitude in degrees, such as 50.1,8.7 (got %q)", frame.Short(text))
	for part := range strings.SplitSeq(text, ",") {
		degrees, err := strconv.ParseFloat(strings.TrimSpace(part), 64)
		if err != nil {
			return nil, bad
		}
		coordinates = append(coordinates, degrees)
	}
	if _, err := geo.PointOf(coordinates); err != nil {
		return nil, bad
	}
	return coordinates, nil
}

// gatewayNameMax leaves room for the rest of its token's name.
const gatewayNameMax = 48

// newGatewayInvitation leaves a gateway's files with a server, and grants its token.
func newGatewayInvitation(in *frame.Invocation, name string) (_ *serversetup.GatewayInvitation, expiresUnixMs int64, _ error) {
	if !nomad.IsGatewayName(name) || len(name) > gatewayNameMax {
		return nil, 0, frame.Invalidf("", "NAME: must be up to %d letters, digits, dots, underscores and dashes (got %q)", gatewayNameMax, frame.Short(name))
	}
	coordinates, err := readCoordinates(in)
	if err != nil {
		return nil, 0, err
	}
	files, err := gatewaySettings(in)
	if err != nil {
		return nil, 0, err
	}
	existing, _, err := findGateway(in, name)
	if err != nil {
		return nil, 0, err
	}
	if existing.GetState() == "connected" {
		return nil, 0, frame.Failf(frame.ExitConflict, "choose another name, or run `joule gateway remove` first", "a gateway named %s is connected", name)
	}
	credentials, secret, err := in.Credentials()
	if err != nil {
		return nil, 0, err
	}
	files.Token = secret
	resp, err := operatorCall(in, joulev1connect.OperatorServiceClient.InviteGateway, files)
	if err != nil {
		return nil, 0, err
	}
	tokenName := joulev1.GatewayTokenName(name, rand.Text()[:joulev1.GatewayTokenSuffixLen])
	_, err = frame.Call(in, frame.Client.GrantAccess, &joulev1.GrantAccessRequest{Key: in.IdempotencyKey(), Name: tokenName, Role: access.Gateway.String(), Credentials: credentials})
	if waiting := frame.WaitingOrder(err); waiting != nil {
		in.Hint("%s; the gateway can connect after approval: joule approve %d", waiting.Message, waiting.Order)
	} else if err != nil {
		return nil, 0, err
	}
	return &serversetup.GatewayInvitation{URL: resp.Url, Secret: resp.Secret, Coordinates: coordinates}, resp.ExpiresUnixMs, nil
}

func inviteGateway(in *frame.Invocation) error {
	at, err := serverAt(in, in.Arg(0))
	if err != nil {
		return err
	}
	gateway, expiresUnixMs, err := newGatewayInvitation(in, at.Name)
	if err != nil {
		return err
	}
	trusted, err := in.TrustedPEM() // only a call loads the login's CA
	if err != nil {
		return err
	}
	in.Hint("within an hour, on %s: joule gateway join TOKEN", at.Address)
	return printInvitation(in, serversetup.Invitation{Server: at, CA: trusted, Gateway: gateway}, expiresUnixMs)
}

func joinGateway(in *frame.Invocation) error {
	dir, err := filepath.Abs(in.CLI.String("dir"))
	if err != nil {
		return err
	}
	invitation, err := frame.PastedToken(in, serversetup.ParseGatewayInvitation)
	if err != nil {
		return err
	}
	m := serversetup.GatewayMachine(dir, in.CLI.String("bind"))
	ctx, cancel := context.WithTimeout(in.CLI.Context, in.Timeout)
	defer cancel()
	err = m.JoinGateway(ctx, invitation, checkGateway(in))
	if _, away := errors.AsType[*client.UnreachableError](err); away {
		return frame.Failf(frame.ExitUnavailable, "this machine must reach the inviting server's API", "%v", err)
	} else if err != nil {
		return frame.Invalid(err)
	}
	started, startErr := m.StartGateway(in.CLI.Context)
	var f output.Fields
	f.Add("gateway", "%s at %s", invitation.Name, invitation.Address)
	f.Add("configuration", "%s", m.GatewayConfigPath())
	if started {
		f.Add("started", "by systemd; its log: journalctl -u joule-gateway")
	} else {
		f.Add("start it", "joule gateway --config %s", m.GatewayConfigPath())
	}
	f.Add("next", "%s", dnsAdvice(invitation.Address))
	return errors.Join(startErr, in.Value(map[string]any{"name": invitation.Name, "config": m.GatewayConfigPath(), "started": started}, f.Write))
}

func dnsAdvice(address string) string {
	return "once `joule gateway list` has shown the gateway as connected for half a minute, and its probe passes, add " + address + " to the wildcard DNS records of the apps' domain"
}

// findGateway returns the gateway with a name, or nil, and the others.
func findGateway(in *frame.Invocation, name string) (found *joulev1.GatewayStatus, others []*joulev1.GatewayStatus, _ error) {
	resp, err := frame.Call(in, frame.Client.ListGateways, &joulev1.ListGatewaysRequest{})
	for _, g := range resp.GetGateways() {
		if g.Name == name {
			found = g
		} else {
			others = append(others, g)
		}
	}
	return found, others, err
}

func listGateways(in *frame.Invocation) error {
	resp, err := frame.Call(in, frame.Client.ListGateways, &joulev1.ListGatewaysRequest{})
	if err != nil {
		return err
	}
	return in.Result(resp, 0, func(w io.Writer) error {
		if len(resp.Gateways) == 0 {
			_, err := fmt.Fprintln(w, "no gateway is connected or invited")
			return err
		}
		t := output.NewTable(output.Column{Title: "GATEWAY"}, output.Column{Title: "STATE"}, output.Column{Title: "SINCE"}, output.Column{Title: "ADDRESS"},
			output.Column{Title: "DOMAIN"}, output.Column{Title: "VERSION"}, output.Column{Title: "MEASURED HOSTS", Align: output.Right}, output.Column{Title: "PROBE"})
		for _, g := range resp.Gateways {
			t.Row(g.Name, g.State, render.Moment(g.SinceUnixMs), cmp.Or(g.Address, "-"), cmp.Or(g.Domain, "-"), cmp.Or(g.Version, "-"), fmt.Sprint(g.MeasuredHosts), probeWords(g))
		}
		return t.Write(w)
	})
}

func probeWords(g *joulev1.GatewayStatus) string {
	switch p := g.Probe; {
	case p == nil || g.State != "connected":
		return "-"
	case p.PortError != "":
		return "FAILS: its port for users doesn't answer"
	case p.UnreachedHosts > 0:
		return fmt.Sprintf("FAILS: reaches %d of %s", p.Hosts-p.UnreachedHosts, render.Count(uint64(p.Hosts), "serving host"))
	case p.Hosts == 0:
		return "no host serves"
	}
	return "reaches " + render.Count(uint64(g.Probe.Hosts), "serving host")
}

func removeGateway(in *frame.Invocation) error {
	name := in.Arg(0)
	if err := in.Confirmed("removing gateway %s", name); err != nil {
		return err
	}
	g, others, err := findGateway(in, name)
	switch {
	case err != nil:
		return err
	case g == nil:
		return frame.Failf(frame.ExitNotFound, "`joule gateway list` lists the gateways, and `joule access revoke` revokes any token", "there is no gateway %q", frame.Short(name))
	case len(g.TokenNames) == 0:
		return frame.Failf(frame.ExitConflict, "stop it, and replace that token", "gateway %s connects with an operator's token, or with none", name)
	}
	for _, other := range others {
		if slices.ContainsFunc(other.TokenNames, func(token string) bool { return slices.Contains(g.TokenNames, token) }) {
			return frame.Failf(frame.ExitConflict, "give each gateway a token of its own first", "gateway %s shares its token with %s", name, other.Name)
		}
	}
	for _, token := range g.TokenNames {
		if err := revokeGatewayToken(in, token); err != nil {
			return err
		}
	}
	in.Hint("its machine still has the keys of its certificates: wipe it, or replace them")
	return in.Done(g, 0, "gateway %s is removed", name)
}

// revokeGatewayToken also ends a token of the tokens_file, whose name must enter the ledger first.
func revokeGatewayToken(in *frame.Invocation, name string) error {
	revoke := func() error {
		_, err := frame.Call(in, frame.Client.RevokeAccess, &joulev1.RevokeAccessRequest{Key: in.Deps.NewKey(), Name: name})
		return err
	}
	if err := revoke(); frame.ExitCode(err) != frame.ExitNotFound {
		return err
	}
	credentials, _, err := in.Credentials()
	if err != nil {
		return err
	}
	_, err = frame.Call(in, frame.Client.GrantAccess, &joulev1.GrantAccessRequest{Key: in.Deps.NewKey(), Name: name, Role: access.Gateway.String(), Credentials: credentials})
	if frame.WaitingOrder(err) != nil {
		in.Hint("the token is from the tokens_file: after the approval, repeat this command")
	}
	if err != nil {
		return err
	}
	return revoke()
}
