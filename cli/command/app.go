package command

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/admin"
	"github.com/joulecloud/joule/cli/internal/apps"
	"github.com/joulecloud/joule/cli/internal/billing"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/hosts"
	"github.com/joulecloud/joule/settlement/access"
)

// Main runs the command line args (the program's name first), prints an error
// with its hints to deps.Err and returns the exit code.
func Main(ctx context.Context, deps Deps, args []string) int {
	err := Run(ctx, deps, args)
	frame.PrintError(deps.Err, err)
	return frame.ExitCode(err)
}

// Run runs the command line args (the program's name first). Flags may stand
// before or after arguments, and global flags anywhere.
func Run(ctx context.Context, deps Deps, args []string) error {
	app := App(deps)
	app.Setup()
	if err := checkFlags(app, args); err != nil {
		return err
	}
	return app.RunContext(ctx, arrange(app, args))
}

// App returns the command tree. Its own Run takes flags before arguments only;
// use the package's Run.
func App(deps Deps) *cli.App {
	if deps.NewKey == nil {
		deps.NewKey = frame.RandomKey
	}
	if deps.In == nil {
		deps.In = strings.NewReader("")
	}
	if deps.NewToken == nil {
		deps.NewToken = access.New
	}
	commands := allCommands(&frame.Builder{Deps: deps})
	app := &cli.App{
		Name:                  "joule",
		Usage:                 "one cloud from many suppliers' machines, billed exactly",
		UsageText:             "joule [global flags] COMMAND [flags] [ARGUMENT…]",
		Version:               deps.Version,
		Writer:                deps.Out,
		ErrWriter:             deps.Err,
		HideHelpCommand:       true,
		CustomAppHelpTemplate: fmt.Sprintf(appHelp, commandsHelp(commands)) + exitHelp(),
		ExitErrHandler:        func(*cli.Context, error) {}, // Main exits, once
		OnUsageError:          frame.UsageFault,
		Flags:                 frame.GlobalFlags(),
		Commands:              commands,
		Action: func(c *cli.Context) error {
			if c.Args().Present() {
				return frame.UnknownCommand(c.Args().First(), c.App.Name, c.App.Commands)
			}
			_, err := io.WriteString(deps.Out, welcome)
			return err
		},
	}
	return app
}

func allCommands(b *frame.Builder) []*cli.Command {
	own := []*cli.Command{
		loginCommand(b), logoutCommand(b), whoamiCommand(b), envCommand(b), versionCommand(b),
		completionCommand(b), completeCommand(), errorsCommand(b), mcpCommand(b),
	}
	return slices.Concat(own, apps.Commands(b), billing.Commands(b), hosts.Commands(b), admin.Commands(b), trialCommands(b))
}

const appHelp = `NAME:
   {{template "helpNameTemplate" .}}

USAGE:
   {{.UsageText}}

   Flags may stand before or after arguments; after -- everything is an argument.

%sGLOBAL FLAGS:{{template "visibleFlagTemplate" .}}
`

// exitHelp prints the table of exit codes for --help.
func exitHelp() string {
	s := "\nEXIT CODES:\n"
	for _, e := range frame.Exits() {
		s += fmt.Sprintf("   %d  %s\n", e.Code, e.Meaning)
	}
	return s
}
