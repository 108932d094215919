// Package apps has the commands with which customers run and watch apps and jobs.
package apps

import (
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
)

// Commands returns the package's top-level commands, without those whose dependencies are missing.
func Commands(b *frame.Builder) []*cli.Command {
	commands := []*cli.Command{
		appsCommand(b), logsCommand(b), topCommand(b), secretCommand(b), keyCommand(b), mapCommand(b), estimateCommand(b), poolCommand(b), serviceCommand(b),
		dbCommand(b), execCommand(b), sshCommand(b), forwardCommand(b), releasesCommand(b),
		runsCommand(b), waitCommand(b), retryCommand(b), volumeCommand(b), projectFilesCommand(b),
	}
	commands = append(commands, deployCommands(b)...)
	if b.Deps.RunJob != nil {
		commands = append(commands, runCommand(b))
	}
	return commands
}
