// Package hosts has the commands with which suppliers run hosts, set prices and manage stakes.
package hosts

import (
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
)

// Commands returns the package's top-level commands, without those whose dependencies are missing.
func Commands(b *frame.Builder) []*cli.Command {
	commands := []*cli.Command{
		supplierCommand(b), hostCommand(b), offerCommand(b), stakeCommand(b), fineCommand(b), marketCommand(b),
		inviteCommand(b), joinCommand(b), leaveCommand(b),
		frame.Unlisted("invitation", invitationCommand(b)),
	}
	if b.Deps.Hostd != nil {
		commands = append(commands, taskCommand(b), pauseCommand(b), resumeCommand(b))
	}
	if b.Deps.RunDoctor != nil {
		commands = append(commands, doctorCommand(b))
	}
	return commands
}
