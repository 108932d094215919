package admin

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/output"
)

// daemonCommand makes the command of one that runs by a configuration file. config says which.
func daemonCommand(b *frame.Builder, run func(ctx context.Context, configPath string, check bool) error, l frame.Leaf, config string) *cli.Command {
	l.Flags = []cli.Flag{
		&cli.StringFlag{Name: "config", Usage: config},
		&cli.BoolFlag{Name: "check", Usage: "validate the configuration and exit", DisableDefaultText: true},
	}
	l.Run = func(in *frame.Invocation) error { return runDaemon(in, run) }
	return b.Command(l)
}

// runDaemon runs a daemon by its configuration, or with --check only validates it.
func runDaemon(in *frame.Invocation, run func(ctx context.Context, configPath string, check bool) error) error {
	config, err := in.Required("config")
	if err != nil {
		return err
	}
	if !in.CLI.Bool("check") {
		return run(in.CLI.Context, config, false)
	}
	if err := run(in.CLI.Context, config, true); err != nil {
		if _, said := errors.AsType[*frame.Fault](err); said {
			return err
		}
		return frame.Invalid(err)
	}
	return in.Value(configShown{config, true}, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "%s is valid\n", output.Clean(config))
		return err
	})
}

// configShown is the JSON of a daemon's --check.
type configShown struct {
	Config string `json:"config"`
	Valid  bool   `json:"valid"`
}

func gatewayCommand(b *frame.Builder) *cli.Command {
	c := daemonCommand(b, b.Deps.RunGateway, frame.Leaf{Name: "gateway", Usage: "run a gateway, which routes users' requests to services",
		Description: "`joule gateway invite` and `join` set gateways up. Example: joule gateway -config /etc/joule/gateway.hcl"}, "configuration `FILE` (required)")
	c.Subcommands = gatewaySubcommands(b)
	return c
}

func hostdCommand(b *frame.Builder) *cli.Command {
	return daemonCommand(b, b.Deps.RunHostd, frame.Leaf{Name: "hostd", Usage: "run the host daemon",
		Description: "Example: joule hostd -config /etc/joule/hostd.hcl"}, "configuration `FILE` (required)")
}

func relayCommand(b *frame.Builder) *cli.Command {
	return daemonCommand(b, b.Deps.RunRelay, frame.Leaf{Name: "relay", Usage: "relay connections from gateways to this host's tasks",
		Description: "Started by hostd or systemd. On SIGHUP it starts a new process, and the old process exits after its last connection closes. Example: joule relay -config /etc/joule/hostd.hcl"}, "hostd's configuration `FILE` (required)")
}

func nomadGuardCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "nomad-guard", Usage: "run this host's Nomad client, and protect the machine from what jobs make it do",
		Description: "`joule join` sets it up. Example: joule nomad-guard -config /etc/joule/hostd.hcl -- nomad agent -config /etc/nomad.d",
		Args:        []string{"[COMMAND…]"},
		Flags:       []cli.Flag{&cli.StringFlag{Name: "config", Usage: "hostd's configuration `FILE` (required)"}},
		Run: func(in *frame.Invocation) error {
			config, err := in.Required("config")
			if err != nil {
				return err
			}
			command := in.CLI.Args().Slice()
			if len(command) < 2 || command[1] != "agent" {
				return frame.Invalid(fmt.Errorf("COMMAND: must be Nomad's, such as `-- nomad agent -config /etc/nomad.d` (got %q)", command))
			}
			return b.Deps.GuardNomad(in.CLI.Context, config, command)
		}})
}
