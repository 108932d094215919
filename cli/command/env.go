package command

import (
	"fmt"
	"io"
	"maps"
	"runtime"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
)

func envCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "env", Usage: "print the variables with which the nomad CLI and Terraform use this cluster", Run: printEnv,
		Description: `NOMAD_TOKEN is your Joule token, so keep the output secret. Example: eval "$(joule env)"`,
		Flags:       []cli.Flag{frame.TextFlag("shell", "the `SHELL` to write for: sh (the default), fish, or powershell (the default on Windows)"), frame.CustomerFlag()},
	})
}

// assignments write one variable for each shell, with its value quoted.
var assignments = map[string]func(name, value string) string{
	"sh": func(name, value string) string {
		return "export " + name + "='" + strings.ReplaceAll(value, "'", `'\''`) + "'"
	},
	"fish": func(name, value string) string {
		return "set -gx " + name + " '" + strings.NewReplacer(`\`, `\\`, "'", `\'`).Replace(value) + "';"
	},
	"powershell": func(name, value string) string { // which also takes typographic quotes for quotes
		return "$env:" + name + " = '" + strings.NewReplacer("'", "''", "‘", "‘‘", "’", "’’", "‚", "‚‚", "‛", "‛‛").Replace(value) + "'"
	},
}

func printEnv(in *frame.Invocation) error {
	shell := strings.ToLower(in.CLI.String("shell"))
	switch {
	case shell == "" && runtime.GOOS == "windows":
		shell = "powershell"
	case shell == "" || shell == "bash" || shell == "zsh":
		shell = "sh"
	}
	assign := assignments[shell]
	if assign == nil {
		return frame.Invalidf("", "--shell: must be sh, fish or powershell (got %q)", frame.Short(shell))
	}
	cfg, err := in.FrontConfig()
	if err != nil {
		return err
	}
	customer, err := in.Customer()
	if err != nil {
		return err
	}
	// Empty values are printed too, so that none stays from another cluster.
	variables := map[string]string{
		"NOMAD_ADDR": cfg.Address, "NOMAD_TOKEN": cfg.SecretID, "NOMAD_CACERT": cfg.TLSConfig.CACert,
		"NOMAD_NAMESPACE": customer.Namespace,
	}
	return in.Value(variables, func(w io.Writer) error {
		for _, name := range slices.Sorted(maps.Keys(variables)) {
			if _, err := fmt.Fprintln(w, assign(name, variables[name])); err != nil {
				return err
			}
		}
		return nil
	})
}
