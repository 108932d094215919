package admin

import (
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const recoveryChecks = `
Everything that was recorded after %s may be lost.
Hosts reconcile by themselves. Tasks that started since then are stopped, for Nomad to start them again, and
those that ended since then are billed only up to that time. New leases, withdrawals and invoices get higher numbers.

Payouts are on hold. Check these, for the time since then:
  1. Access: tokens and invitations that were revoked or rotated work again (joule access list).
  2. Payouts: confirm each open withdrawal that was paid (joule withdraw list), and record paid ones
     that are missing (joule withdraw record). Set changed payout addresses again.
  3. Payments: record missing deposits, refunds and chargebacks (joule cashier compare, bank statements).
  4. Invoices: those that were issued are missing here. Tell their customers before you issue them again.
  5. Customers, hosts, offers, fines and rules: create or change them again.
Then run: joule operator recovery confirm --why "WHAT YOU CHECKED"
`

// writeRecoveryChecks tells an operator what to do after a restore or a recovery. since is the
// time of the last command that wasn't lost.
func writeRecoveryChecks(w io.Writer, since int64) error {
	if since == 0 { // the server is of an older release, or the ledger is empty
		return nil
	}
	_, err := fmt.Fprintf(w, recoveryChecks, render.Moment(since))
	return err
}

func confirmRecoveryCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "confirm", Usage: "resume payouts after you have checked what a restore or recovery lost", Changing: true,
		Description: `docs/guides/operator/recovery.md lists the checks. Example: joule operator recovery confirm --why "compared with the bank and Stripe"`,
		Flags:       []cli.Flag{&cli.StringFlag{Name: "why", Usage: "`TEXT` that describes what you checked (required)"}},
		Run:         confirmRecovery,
	})
}

func confirmRecovery(in *frame.Invocation) error {
	why, err := in.Required("why")
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ConfirmRecovery, &joulev1.ConfirmRecoveryRequest{Key: in.IdempotencyKey(), Why: why})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "the recovery is confirmed: payouts resume")
}
