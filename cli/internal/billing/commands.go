// Package billing has the commands for balances, bills, invoices and payouts.
package billing

import (
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
)

// Commands returns the package's top-level commands, without those whose dependencies are missing.
func Commands(b *frame.Builder) []*cli.Command {
	commands := []*cli.Command{
		customerCommand(b), payCommand(b), depositCommand(b), withdrawCommand(b), balanceCommand(b), budgetCommand(b),
		billCommand(b), statementCommand(b), leaseCommand(b), spendCommand(b), earningsCommand(b), reportCommand(b), invoiceCommand(b),
		correctionCommand(b), refundCommand(b), debtCommand(b), notifyCommand(b), receiptCommand(b), verifyCommand(b),
	}
	return commands
}
