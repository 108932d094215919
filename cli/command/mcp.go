package command

import (
	"context"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/mcpserver"
)

func (b *builder) mcp() *cli.Command {
	return b.command(leaf{name: "mcp", usage: "serve a customer's commands to an editor's agent, by the Model Context Protocol", run: serveMCP,
		description: "It speaks on standard input and output, and has the rights of your tokens.",
		flags:       []cli.Flag{switchFlag("read-only", "offer only the tools that change nothing"), customerFlag()}})
}

func serveMCP(in *invocation) error {
	global := []string{"joule", "--output=text"}
	for _, flag := range []string{"addr", "ca-file", "token-file", "context", "consistency", "timeout"} {
		if in.onCommandLine(flag) {
			global = append(global, "--"+flag+"="+in.c.String(flag))
		}
	}
	return mcpserver.Serve(in.c.Context, in.deps.In, in.deps.Out, mcpserver.Config{Version: in.deps.Version, ReadOnly: in.c.Bool("read-only"), Customer: in.c.String("customer"),
		Run: func(ctx context.Context, args []string, out io.Writer) bool {
			deps := in.deps
			deps.In, deps.Out, deps.Err, deps.Ask, deps.AskSecret = strings.NewReader(""), out, out, nil, nil
			return Main(ctx, deps, slices.Concat(global, args)) == exitOK
		}})
}
