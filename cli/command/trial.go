package command

import (
	"context"
	"fmt"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/contexts"
	"github.com/joulecloud/joule/cli/internal/frame"
)

// trialCommands run a whole cluster on this machine.
func trialCommands(b *frame.Builder) []*cli.Command {
	var commands []*cli.Command
	if b.Deps.RunDev != nil {
		run := func(ctx context.Context, args []string) error {
			warnOfSavedLogin(b.Deps)
			return b.Deps.RunDev(ctx, args)
		}
		commands = append(commands, passThrough(b, "dev", "run a local cluster until Ctrl-C", run))
	}
	if b.Deps.RunDemo != nil {
		commands = append(commands, passThrough(b, "demo", "run a job, and show its bill, a failover and a fine", b.Deps.RunDemo))
	}
	return commands
}

// warnOfSavedLogin warns if the commands that `joule dev` suggests would go to a real cluster.
func warnOfSavedLogin(deps Deps) {
	if name := contexts.Store(deps.ConfigDir).Current(); name != "" {
		_, _ = fmt.Fprintf(deps.Err, "joule: warning: commands go to the context %q; for this cluster: export JOULE_ADDR=%s\n", name, DefaultAddr)
	}
}

// passThrough makes a command that parses everything after its name by itself.
func passThrough(b *frame.Builder, name, usage string, run func(context.Context, []string) error) *cli.Command {
	return &cli.Command{
		Name: name, Usage: usage, SkipFlagParsing: true, HideHelp: true, HideHelpCommand: true,
		Action: func(c *cli.Context) error { return run(c.Context, c.Args().Slice()) },
	}
}
