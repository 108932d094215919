package command

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
)

// daemon makes the command of one that runs by a configuration file. config says which.
func (b *builder) daemon(run func(ctx context.Context, configPath string, check bool) error, l leaf, config string) *cli.Command {
	l.flags = []cli.Flag{
		&cli.StringFlag{Name: "config", Usage: config},
		&cli.BoolFlag{Name: "check", Usage: "only read and validate the configuration", DisableDefaultText: true},
	}
	l.run = func(in *invocation) error { return in.daemon(run) }
	return b.command(l)
}

// daemon runs a daemon by its configuration, or with --check only validates it.
func (in *invocation) daemon(run func(ctx context.Context, configPath string, check bool) error) error {
	config, err := in.required("config")
	if err != nil {
		return err
	}
	if !in.c.Bool("check") {
		return run(in.c.Context, config, false)
	}
	if err := run(in.c.Context, config, true); err != nil {
		if _, said := errors.AsType[*fault](err); said {
			return err
		}
		return Invalid(err)
	}
	return in.value(configShown{config, true}, func(w io.Writer) error {
		_, err := fmt.Fprintf(w, "%s is valid\n", output.Clean(config))
		return err
	})
}

// configShown is the JSON of a daemon's --check.
type configShown struct {
	Config string `json:"config"`
	Valid  bool   `json:"valid"`
}

func (b *builder) gateway() *cli.Command {
	return b.daemon(b.deps.RunGateway, leaf{name: "gateway", usage: "run a gateway, which leads users to services",
		description: "Example: joule gateway -config /etc/joule/gateway.hcl"}, "`FILE` that configures it (required)")
}

func (b *builder) hostd() *cli.Command {
	return b.daemon(b.deps.RunHostd, leaf{name: "hostd", usage: "run a host's daemon",
		description: "Example: joule hostd -config /etc/joule/hostd.hcl"}, "`FILE` that configures it (required)")
}

func (b *builder) relay() *cli.Command {
	return b.daemon(b.deps.RunRelay, leaf{name: "relay", usage: "carry users' connections from gateways to this host's tasks",
		description: "hostd starts it, or systemd. At a SIGHUP it starts itself anew, and ends once its last connection has. Example: joule relay -config /etc/joule/hostd.hcl"}, "`FILE` that configures the host's daemon (required)")
}

// passThrough makes a command that parses everything after its name by itself.
func (b *builder) passThrough(name, usage string, run func(context.Context, []string) error) *cli.Command {
	return &cli.Command{
		Name: name, Usage: usage, SkipFlagParsing: true, HideHelp: true, HideHelpCommand: true,
		Action: func(c *cli.Context) error { return run(c.Context, c.Args().Slice()) },
	}
}
