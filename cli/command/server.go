package command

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
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	"github.com/joulecloud/joule/cli/serversetup"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/api/joule/v1/joulev1connect"
	"github.com/joulecloud/joule/settlement/client"
)

func (b *builder) server() *cli.Command {
	c := b.daemon(b.deps.RunServer, leaf{name: "server", usage: "run one settlement server",
		description: "`joule server init`, `invite` and `join` set servers up. Example: joule server -config server.hcl"}, "`FILE` that configures it (required)")
	c.Subcommands = []*cli.Command{
		b.command(leaf{
			name: "init", usage: "make this machine the first server of a new cluster", run: initServer,
			description: "It makes the cluster's authority, the server's certificate and configuration, and the first operator's token. " +
				"Example: joule server init --address 10.0.0.1 --nomad https://nomad.example:4646 --nomad-token-file nomad.token",
			flags: append([]cli.Flag{addressFlag(),
				&cli.StringFlag{Name: "name", Usage: "`NAME` of the server; default: the machine's"},
				&cli.StringFlag{Name: "operator", Value: "admin", Usage: "`NAME` of the first operator"},
				&cli.StringFlag{Name: "nomad", Usage: "`URL` of Nomad's API; default: this machine's"},
				&cli.StringFlag{Name: "nomad-token-file", Usage: "`FILE` with the servers' token for Nomad; it is copied"},
				&cli.StringFlag{Name: "nomad-ca-file", Usage: "`FILE` with Nomad's authority; it is copied"},
				&cli.StringFlag{Name: "dir", Value: ".", Usage: "`DIRECTORY` that gets joule-ca.pem and joule-ca-key.pem, unless it has them"},
			}, machineFlags()...),
		}),
		b.command(leaf{
			name: "invite", usage: "print a token with which another server joins", args: []string{"NAME"}, run: inviteServer,
			description: "The token works once, within an hour. Example: joule server invite s2 --address 10.0.0.2",
			flags:       []cli.Flag{addressFlag(), caFlag(), caKeyFlag()},
		}),
		b.command(leaf{
			name: "join", usage: "make this machine the server that was invited", args: []string{"TOKEN"}, wraps: true, run: joinServer,
			description: "TOKEN may be @FILE. It fetches its certificate, and the inviting server's configuration with the files that this names.",
			flags:       machineFlags(),
		}),
	}
	return c
}

func addressFlag() cli.Flag {
	return &cli.StringFlag{Name: "address", Usage: "name or IP `ADDRESS` at which hosts, people and other servers reach it (required)"}
}

func machineFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "config", Value: serversetup.DefaultConfig, Usage: "`FILE` to write; what it sets already is kept"},
		&cli.StringFlag{Name: "data-dir", Value: serversetup.DefaultDataDir, Usage: "empty `DIRECTORY` for the ledger"},
		&cli.StringFlag{Name: "bind", Usage: "`IP` to listen on; default: the server's address, or all if that is a name"},
		&cli.StringFlag{Name: "port", Value: "7433", Usage: "`PORT` of the API and the dashboard"},
		&cli.StringFlag{Name: "raft-port", Value: "7434", Usage: "`PORT` for the other servers"},
	}
}

func (in *invocation) serverAt(name string) (serversetup.Server, error) {
	address, err := in.required("address")
	if ip := net.ParseIP(address); ip.IsUnspecified() || ip == nil && strings.ContainsAny(address, " :/@*") {
		err = invalid("", "--address: want the server's host name or IP address, without a port (got %q)", short(address))
	}
	return serversetup.Server{Name: name, Address: address}, err
}

func (in *invocation) machine() (*serversetup.Machine, error) {
	m := &serversetup.Machine{Bind: in.c.String("bind"), Check: func(ctx context.Context, path string) error { return in.deps.RunServer(ctx, path, true) }}
	var err error
	m.ConfigPath, err = filepath.Abs(in.c.String("config"))
	if err != nil {
		return nil, err
	}
	m.DataDir, err = filepath.Abs(in.c.String("data-dir"))
	if err != nil {
		return nil, err
	}
	m.Port, err = parseUint("--port", in.c.String("port"), 1, math.MaxUint16)
	if err != nil {
		return nil, err
	}
	m.RaftPort, err = parseUint("--raft-port", in.c.String("raft-port"), 1, math.MaxUint16)
	return m, err
}

func initServer(in *invocation) error {
	m, err := in.machine()
	if err != nil {
		return err
	}
	hostname, _ := os.Hostname() // without one, the certificate asks for a name
	if m.Server, err = in.serverAt(cmp.Or(in.c.String("name"), hostname)); err != nil {
		return err
	}
	secret, token, err := in.deps.NewToken(in.c.String("operator"), access.Operator, "")
	if err != nil {
		return invalid("", "--operator: %v", err)
	}
	err = m.Init(in.c.Context, serversetup.Cluster{AuthorityDir: in.c.String("dir"), Operator: token, Found: in.deps.FoundCluster, Settings: map[string]string{
		"nomad": in.c.String("nomad"), "nomad_token_file": in.c.String("nomad-token-file"), "nomad_ca_file": in.c.String("nomad-ca-file")}})
	if err != nil {
		return Invalid(err)
	}
	authority := serversetup.AuthorityIn(in.c.String("dir"))
	loggedIn := in.saveFirstLogin(m.URL(), authority.CertFile, &joulev1.Person{Name: token.Name, Role: token.Role}, secret)
	return in.startServer(m, map[string]any{"token": secret, "ca_file": authority.CertFile, "ca_key_file": authority.KeyFile}, func(f *output.Fields) {
		f.Add("authority", "%s, which hosts and people need", authority.CertFile)
		f.Add("its key", "%s: move it off this machine once the other servers have joined", authority.KeyFile)
		f.Add("operator", "%s, with the token %s (shown only now)", token.Name, secret)
		if !loggedIn {
			f.Add("log in", "joule login %s --ca-file %s", m.URL(), authority.CertFile)
		}
		f.Add("next", "joule server invite NAME --address ADDRESS, for two more servers")
	})
}

// startServer starts a server that is set up. It prints the result also if that fails, since it
// may have a token.
func (in *invocation) startServer(m *serversetup.Machine, result map[string]any, more func(*output.Fields)) error {
	started, err := m.Start(in.c.Context)
	result["name"], result["url"], result["config"], result["started"] = m.Name, m.URL(), m.ConfigPath, started
	return errors.Join(err, in.value(result, func(w io.Writer) error {
		var f output.Fields
		f.Add("server", "%s at %s", m.Name, m.URL())
		f.Add("configuration", "%s", m.ConfigPath)
		if started {
			f.Add("started", "by systemd; its log: journalctl -u joule-server")
		} else {
			f.Add("start it", "joule server --config %s", m.ConfigPath)
		}
		more(&f)
		return f.Write(w)
	}))
}

func inviteServer(in *invocation) error {
	server, err := in.serverAt(in.arg(0))
	if err != nil {
		return err
	}
	cert, key, err := serversetup.Authority{CertFile: in.c.String("ca"), KeyFile: in.c.String("ca-key")}.Certify(server)
	if err != nil {
		return Invalid(err)
	}
	resp, err := operatorCall(in, joulev1connect.OperatorServiceClient.InviteServer, &joulev1.InviteServerRequest{CertPem: cert, KeyPem: key})
	if err != nil {
		return err
	}
	trusted, err := in.trustedPEM()
	if err != nil {
		return err
	}
	token := serversetup.Invitation{Server: server, URL: resp.Url, CA: trusted, Secret: resp.Secret}.Token()
	in.hint("within an hour, on %s: joule server join TOKEN", server.Address)
	return in.value(map[string]any{"token": token, "expires_unix_ms": resp.ExpiresUnixMs}, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, token)
		return err
	})
}

func joinServer(in *invocation) error {
	m, err := in.machine()
	if err != nil {
		return err
	}
	invitation, err := pastedToken(in, serversetup.ParseInvitation)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(in.c.Context, in.timeout)
	defer cancel()
	err = m.Join(ctx, invitation)
	if _, away := errors.AsType[*client.UnreachableError](err); away {
		return failed(exitUnavailable, "this machine must reach the inviting server's API", "%v", err)
	} else if err != nil {
		return Invalid(err)
	}
	return in.startServer(m, map[string]any{}, func(f *output.Fields) {
		f.Add("next", "it fetches the history, then votes: an operator sees that in `joule operator raft peers`")
	})
}
