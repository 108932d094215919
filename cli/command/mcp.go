package command

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/mcpserver"
)

func mcpCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{Name: "mcp", Usage: "serve the customer commands to an editor's agent over the Model Context Protocol", Run: serveMCP,
		Description: "Uses standard input and output, and has the permissions of your tokens.",
		Flags:       []cli.Flag{frame.SwitchFlag("read-only", "offer only read-only tools"), frame.CustomerFlag()}})
}

func serveMCP(in *frame.Invocation) error {
	global := []string{"joule", "--output=text"}
	for _, flag := range []string{"addr", "ca-file", "token-file", "context", "consistency", "timeout"} {
		if in.OnCommandLine(flag) {
			global = append(global, "--"+flag+"="+in.CLI.String(flag))
		}
	}
	return mcpserver.Serve(in.CLI.Context, in.Deps.In, in.Deps.Out, mcpserver.Config{Version: in.Deps.Version, ReadOnly: in.CLI.Bool("read-only"), Customer: in.CustomerFilter(),
		Run: func(ctx context.Context, args []string, out io.Writer) bool {
			deps := in.Deps
			deps.In, deps.Out, deps.Err, deps.Ask, deps.AskSecret = strings.NewReader(""), out, out, nil, nil
			return Main(ctx, deps, slices.Concat(global, args)) == frame.ExitOK
		}})
}
