package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/cli/serversetup"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
)

func serverCommand(b *frame.Builder) *cli.Command {
	c := daemonCommand(b, b.Deps.RunServer, frame.Leaf{Name: "server", Usage: "run one settlement server",
		Description: "`joule server init`, `invite` and `join` set servers up. Example: joule server -config server.hcl"}, "configuration `FILE` (required)")
	c.Subcommands = []*cli.Command{
		b.Command(frame.Leaf{
			Name: "init", Usage: "make this machine the first server of a new cluster", Run: initServer,
			Description: "Creates the cluster's CA, the server's certificate and configuration, the first operator's token, and the recovery key. It schedules backups. " +
				"With the package joule-server, it also starts a Nomad server, unless you name your own Nomad. " +
				"Example: joule server init --address 10.0.0.1 --domain run.example.com --rate 0.05 --mint 1000000 --test-funds 10",
			Flags: slices.Concat([]cli.Flag{addressFlag(),
				serverNameFlag(),
				&cli.StringFlag{Name: "operator", Value: "admin", Usage: "`NAME` of the first operator"},
				&cli.StringFlag{Name: "nomad", Usage: "`URL` of your own Nomad's API (default: the local agent, or else the package's Nomad server)"},
				&cli.StringFlag{Name: "nomad-token-file", Usage: "`FILE` with the servers' Nomad token; it is copied"},
				&cli.StringFlag{Name: "nomad-ca-file", Usage: "`FILE` with Nomad's CA certificate; it is copied"},
				operatorDirFlag(),
				backupToFlag(),
				frame.TextFlag("volumes", "`URL` of the bucket for customers' volumes and Python functions, as https://HOST/BUCKET (default: none)"),
				&cli.StringFlag{Name: "secrets-key-file", Usage: "`FILE` with the secrets key of a cluster whose backup you will restore; it is copied (default: a new key)"},
				&cli.StringFlag{Name: "domain", Usage: "also run a gateway, which serves apps below this `DOMAIN`"},
				&cli.StringFlag{Name: "acme-email", Usage: "serve apps over HTTPS: accept the terms of Let's Encrypt, with this contact `ADDRESS` (default: plain HTTP)"},
			}, bucketFlags(), marketFlags(), machineFlags()),
		}),
		b.Command(frame.Leaf{
			Name: "invite", Usage: "print a join token for another server", Args: []string{"NAME"}, Run: inviteServer,
			Description: "The token works once, within an hour. If the cluster has a gateway, the new server runs one too. Example: joule server invite s2 --address 10.0.0.2",
			Flags:       append([]cli.Flag{addressFlag(), caFlag(), caKeyFlag(), frame.SwitchFlag("no-gateway", "run no gateway on the new server")}, gatewayFlags()...),
		}),
		b.Command(frame.Leaf{
			Name: "join", Usage: "join a cluster as an invited server", Args: []string{"TOKEN"}, Wraps: true, Run: joinServer,
			Description: "TOKEN may be @FILE. Fetches this server's certificate, the inviting server's configuration, and the files that the configuration refers to.",
			Flags:       machineFlags(),
		}),
	}
	c.Subcommands = append(c.Subcommands, recoveryCommands(b)...)
	return c
}

func addressFlag() cli.Flag {
	return &cli.StringFlag{Name: "address", Usage: "DNS name or IP `ADDRESS` at which hosts, users and other servers reach this server (required)"}
}

func machineFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "config", Value: serversetup.DefaultConfig, Usage: "configuration `FILE` to write; existing settings are kept"},
		&cli.StringFlag{Name: "data-dir", Value: serversetup.DefaultDataDir, Usage: "empty `DIRECTORY` for the ledger"},
		&cli.StringFlag{Name: "bind", Usage: "`IP` to listen on (default: --address, or all interfaces if --address is a DNS name)"},
		&cli.StringFlag{Name: "port", Value: "7433", Usage: "`PORT` of the API and the dashboard"},
		&cli.StringFlag{Name: "raft-port", Value: "7434", Usage: "`PORT` for traffic between servers"},
	}
}

func serverAt(in *frame.Invocation, name string) (serversetup.Server, error) {
	address, err := in.Required("address")
	if ip := net.ParseIP(address); ip.IsUnspecified() || ip == nil && strings.ContainsAny(address, " :/@*") {
		err = frame.Invalidf("", "--address: want the machine's host name or IP address, without a port (got %q)", frame.Short(address))
	}
	return serversetup.Server{Name: name, Address: address}, err
}

func machine(in *frame.Invocation) (*serversetup.Machine, error) {
	m := &serversetup.Machine{Bind: in.CLI.String("bind"), Check: checkServer(in)}
	var err error
	m.ConfigPath, err = filepath.Abs(in.CLI.String("config"))
	if err != nil {
		return nil, err
	}
	m.DataDir, err = filepath.Abs(in.CLI.String("data-dir"))
	if err != nil {
		return nil, err
	}
	m.Port, err = frame.ParseUint("--port", in.CLI.String("port"), 1, math.MaxUint16)
	if err != nil {
		return nil, err
	}
	m.RaftPort, err = frame.ParseUint("--raft-port", in.CLI.String("raft-port"), 1, math.MaxUint16)
	return m, err
}

// namedMachine is machine with the server's name and address.
func namedMachine(in *frame.Invocation) (*serversetup.Machine, error) {
	m, err := machine(in)
	if err != nil {
		return nil, err
	}
	hostname, _ := os.Hostname() // without one, the certificate asks for a name
	m.Server, err = serverAt(in, cmp.Or(in.CLI.String("name"), hostname))
	return m, err
}

func initServer(in *frame.Invocation) error {
	m, err := namedMachine(in)
	if err != nil {
		return err
	}
	backups, volumes, err := readFirstBuckets(in)
	if err != nil {
		return err
	}
	if volumes.IsBucket() {
		checkVolumesToo(m, volumes.To)
	}
	secret, token, err := in.Deps.NewToken(in.CLI.String("operator"), access.Operator, "")
	if err != nil {
		return frame.Invalidf("", "--operator: %v", err)
	}
	gateway, err := firstGateway(in)
	if err != nil {
		return err
	}
	market, err := readMarket(in, m)
	if err != nil {
		return err
	}
	err = m.Init(in.CLI.Context, serversetup.Cluster{Gateway: gateway, Backups: backups, Volumes: volumes, Fines: market.earnedStake, AuthorityDir: in.CLI.String("dir"), Operator: token, Found: in.Deps.FoundCluster, Settings: map[string]string{
		"nomad": in.CLI.String("nomad"), "nomad_token_file": in.CLI.String("nomad-token-file"), "nomad_ca_file": in.CLI.String("nomad-ca-file"),
		"secrets_key_file": in.CLI.String("secrets-key-file")}})
	if err != nil {
		return frame.Invalid(err)
	}
	authority := serversetup.AuthorityIn(in.CLI.String("dir"))
	loggedIn := in.SaveFirstLogin(m.URL(), authority.CertFile, &joulev1.Person{Name: token.Name, Role: token.Role}, secret)
	result := map[string]any{"token": secret, "ca_file": authority.CertFile, "ca_key_file": authority.KeyFile, "recovery_key_file": m.RecoveryKey}
	return startServer(in, m, result, func(f *output.Fields, started bool) (err error) {
		f.Add("CA", "%s, which hosts and users need", authority.CertFile)
		f.Add("its key", "%s, which `joule server invite` needs. Anyone who has it can add a server", authority.KeyFile)
		addRecoveryFields(f, m, m.RecoveryKey)
		f.Add("operator", "%s, with the token %s (shown only now)", token.Name, secret)
		if !loggedIn {
			f.Add("log in", "joule login %s --ca-file %s", m.URL(), authority.CertFile)
		}
		addOptionalParts(f, m, gateway)
		if started {
			err = market.open(in, m.URL(), authority.CertFile, secret, f)
		}
		f.Add("more servers", "joule server invite NAME --address ADDRESS. Three servers survive the loss of one")
		if in.CLI.IsSet("secrets-key-file") { // a restore needs an empty ledger
			return err
		}
		if !market.earnedStake {
			f.Add("stakes", "none are required, and fines are only simulated. Among strangers, --earned-stake is recommended: docs/guides/stakes.md")
		}
		f.Add("next", "a job can run after these commands, whose names and amounts are examples:")
		for _, command := range market.remainingCommands() {
			f.Add("", "%s", command)
		}
		return err
	})
}

// readFirstBuckets reads --backup-to and --volumes. If both are buckets, they share one key.
func readFirstBuckets(in *frame.Invocation) (backups, volumes serversetup.Backups, err error) {
	backups.To, volumes.To = in.CLI.String("backup-to"), in.CLI.String("volumes")
	if in.CLI.IsSet("volumes") {
		if !volumes.IsBucket() {
			return backups, volumes, frame.Invalidf("", "--volumes: want https://HOST/BUCKET (got %q)", frame.Short(volumes.To))
		}
		volumes, err = backupsAt(in, volumes.To)
		if err != nil {
			return backups, volumes, err
		}
	}
	if volumes.IsBucket() && !backups.IsBucket() {
		backups.To, err = backupDir(in, backups.To)
	} else {
		backups, err = backupsAt(in, backups.To)
	}
	return backups, volumes, err
}

// addOptionalParts describes the gateway and the volumes' bucket, or says what doesn't work without them.
func addOptionalParts(f *output.Fields, m *serversetup.Machine, gateway *serversetup.Gateway) {
	if gateway != nil {
		f.Add("gateway", "for browsers, point *.%s at this machine; its configuration is %s", gateway.Domain, m.GatewayConfigPath())
	} else {
		f.Add("gateway", "none, which apps, maps and Python functions need: docs/guides/operator/gateways.md")
	}
	if m.VolumesURL != "" {
		f.Add("volumes", "in %s; `joule status` warns if the bucket doesn't work", m.VolumesURL)
	} else {
		f.Add("volumes", "no bucket, which volumes and Python functions need: docs/guides/operator/volumes.md")
	}
}

// firstGateway returns the gateway that the flags of `joule server init` ask for, or nil.
func firstGateway(in *frame.Invocation) (*serversetup.Gateway, error) {
	g := &serversetup.Gateway{Domain: in.CLI.String("domain"), ACMEEmail: in.CLI.String("acme-email"), Check: checkGateway(in)}
	if g.Domain != "" {
		return g, nil
	}
	if g.ACMEEmail != "" {
		return nil, frame.Invalidf("", "--acme-email: needs --domain")
	}
	return nil, nil
}

// startServer starts a server that is set up, and then calls finish. It prints the result also if either
// fails, since the result may have a token.
func startServer(in *frame.Invocation, m *serversetup.Machine, result map[string]any, finish func(f *output.Fields, started bool) error) error {
	started, startErr := m.Start(in.CLI.Context)
	result["name"], result["url"], result["config"], result["started"] = m.Name, m.URL(), m.ConfigPath, started
	result["runs_nomad"], result["runs_gateway"] = m.RunsNomad, m.RunsGateway
	var f output.Fields
	f.Add("server", "%s at %s", m.Name, m.URL())
	f.Add("configuration", "%s", m.ConfigPath)
	if started {
		f.Add("started", "by systemd; its log: journalctl -u joule-server")
	} else {
		f.Add("start it", "joule server --config %s", m.ConfigPath)
	}
	if !started && m.RunsGateway {
		f.Add("and", "joule gateway --config %s", m.GatewayConfigPath())
	}
	if m.RunsNomad {
		f.Add("Nomad", "a server on this machine; its log: journalctl -u joule-nomad")
	}
	if m.NoNomad != nil {
		f.Add("Nomad", "your own agent at 127.0.0.1:4646. No Nomad server was set up: %v", m.NoNomad)
	}
	finishErr := finish(&f, started)
	return errors.Join(startErr, finishErr, in.Value(result, f.Write))
}

func inviteServer(in *frame.Invocation) error {
	server, err := serverAt(in, in.Arg(0))
	if err != nil {
		return err
	}
	cert, key, err := serversetup.Authority{CertFile: in.CLI.String("ca"), KeyFile: in.CLI.String("ca-key")}.Certify(server)
	if err != nil {
		return frame.Invalid(err)
	}
	resp, err := operatorCall(in, joulev1connect.OperatorServiceClient.InviteServer, &joulev1.InviteServerRequest{CertPem: cert, KeyPem: key})
	if err != nil {
		return err
	}
	trusted, err := in.TrustedPEM()
	if err != nil {
		return err
	}
	invitation := serversetup.Invitation{Server: server, URL: resp.Url, CA: trusted, Secret: resp.Secret}
	invitation.Gateway, err = gatewayOfServer(in, server.Name)
	if err != nil {
		return err
	}
	in.Hint("within an hour, on %s: joule server join TOKEN", server.Address)
	return printInvitation(in, invitation, resp.ExpiresUnixMs)
}

// gatewayOfServer invites a gateway for a new server, or returns nil. Unless a flag asks for a gateway, the
// server is invited also if that fails.
func gatewayOfServer(in *frame.Invocation, name string) (*serversetup.GatewayInvitation, error) {
	if in.CLI.Bool("no-gateway") {
		return nil, nil
	}
	gateway, _, err := newGatewayInvitation(in, name)
	if err != nil && !in.CLI.IsSet("like") && !in.CLI.IsSet("coordinates") {
		in.Hint("the server gets no gateway, and `joule gateway invite` can add one later: %v", err)
		return nil, nil
	}
	return gateway, err
}

func printInvitation(in *frame.Invocation, invitation serversetup.Invitation, expiresUnixMs int64) error {
	token := invitation.Token()
	return in.Value(map[string]any{"token": token, "expires_unix_ms": expiresUnixMs}, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, token)
		return err
	})
}

func joinServer(in *frame.Invocation) error {
	m, err := machine(in)
	if err != nil {
		return err
	}
	invitation, err := frame.PastedToken(in, serversetup.ParseInvitation)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(in.CLI.Context, in.Timeout)
	defer cancel()
	err = m.Join(ctx, invitation)
	if _, away := errors.AsType[*client.UnreachableError](err); away {
		return frame.Failf(frame.ExitUnavailable, "this machine must reach the inviting server's API", "%v", err)
	} else if err != nil {
		return frame.Invalid(err)
	}
	var gatewayErr error
	if invitation.Gateway != nil {
		gatewayErr = m.JoinGateway(ctx, invitation, checkGateway(in))
	}
	result := map[string]any{}
	return startServer(in, m, result, func(f *output.Fields, _ bool) error {
		if gatewayErr != nil {
			result["gateway_error"] = gatewayErr.Error()
			f.Add("gateway", "not set up: %v", gatewayErr)
		} else if m.RunsGateway {
			f.Add("gateway", "%s", dnsAdvice(m.Address))
		}
		f.Add("next", "it fetches the history, then becomes a voter: check with `joule operator raft peers`")
		return nil
	})
}
