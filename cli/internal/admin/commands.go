// Package admin has the commands with which operators run the market and its servers, and those that start daemons.
package admin

import (
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
)

// Commands returns the package's top-level commands, without those whose dependencies are missing.
func Commands(b *frame.Builder) []*cli.Command {
	commands := []*cli.Command{
		statusCommand(b), rateCommand(b), mintCommand(b), policyCommand(b), capacityCommand(b),
		approveCommand(b), auditLogCommand(b), accessCommand(b), operatorCommand(b),
		frame.Unlisted("log", auditLogCommand(b)),
		frame.Unlisted("token", tokenCommand(b)),
	}
	if b.Deps.RunAudit != nil {
		commands = append(commands, auditCommand(b))
	}
	if b.Deps.RunServer != nil {
		commands = append(commands, serverCommand(b))
	}
	if b.Deps.RunGateway != nil {
		commands = append(commands, gatewayCommand(b))
	}
	if b.Deps.RunCashier != nil {
		commands = append(commands, cashierCommand(b))
	}
	if b.Deps.CreateCA != nil {
		commands = append(commands, tlsCommand(b))
	}
	if b.Deps.RunHostd != nil {
		commands = append(commands, hostdCommand(b))
	}
	if b.Deps.RunRelay != nil {
		commands = append(commands, relayCommand(b))
	}
	if b.Deps.GuardNomad != nil {
		commands = append(commands, nomadGuardCommand(b))
	}
	return commands
}
