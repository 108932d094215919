package admin

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/order"
	"github.com/joulecloud/joule/settlement/wire"
)

// hashDigits is how much of a command's hash people see and type.
const hashDigits = 32

func approveCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "approve", Usage: "list, approve or refuse admin commands that wait for approval", Args: []string{"[NUMBER]"}, Changing: true,
		Description: "With NUMBER, shows what the command would do and, in a terminal, asks for confirmation. Examples: joule approve 7; joule approve 7 --refuse --why 'no such invoice'",
		Flags: []cli.Flag{
			frame.YesFlag("approve without a prompt"),
			&cli.StringFlag{Name: "hash", Usage: "approve only if the command still has the `HASH` that was shown"},
			&cli.BoolFlag{Name: "refuse", Usage: "refuse the command instead of approving it", DisableDefaultText: true},
			&cli.StringFlag{Name: "why", Usage: "`REASON` for --refuse, stored permanently"},
		},
		NotFound: "`joule approve` lists the pending commands", Run: approve,
	})
}

func approve(in *frame.Invocation) error {
	if in.Arg(0) == "" {
		if in.CLI.Bool("yes") || in.CLI.Bool("refuse") {
			return frame.Invalidf(in.Synopsis(), "NUMBER: missing")
		}
		return listWaiting(in)
	}
	id, err := in.NumberArg(0)
	if err != nil {
		return err
	}
	if in.CLI.Bool("refuse") {
		return refuseOrder(in, id)
	}
	resp, err := frame.Call(in, frame.Client.GetOrder, &joulev1.GetOrderRequest{OrderId: id})
	if err != nil {
		return err
	}
	// Words and hash both come from the command's bytes, so a server can't show one order and
	// have another approved.
	cmd, err := wire.DecodeCommand(resp.GetOrder().GetCommand())
	if err != nil {
		return frame.Failf(frame.ExitInternal, "upgrade this program", "admin command %d can't be read: %v", id, err)
	}
	resp.Order.Text = order.Describe(cmd)
	sum := sha256.Sum256(resp.Order.Command)
	hash := hex.EncodeToString(sum[:])
	if want := strings.ToLower(in.CLI.String("hash")); in.CLI.IsSet("hash") && (len(want) < hashDigits || !strings.HasPrefix(hash, want)) {
		return frame.Invalidf("", "--hash: admin command %d has %s (got %q)", id, hash[:hashDigits], frame.Short(want))
	}
	if !in.JSON || !in.CLI.Bool("yes") {
		if err := in.Result(resp, 0, func(w io.Writer) error { return writeOrder(w, resp) }); err != nil {
			return err
		}
	}
	if !in.CLI.Bool("yes") {
		if resp.Order.State != "waiting" {
			return nil
		}
		if !in.CanAsk() || !in.AskYes("Approve admin command %d?", id) {
			in.Hint("it is still pending; to decide: joule approve %d --yes --hash %s, or --refuse --why REASON", id, hash[:hashDigits])
			return nil
		}
	}
	done, err := frame.Call(in, frame.Client.ApproveOrder, &joulev1.ApproveOrderRequest{Key: in.IdempotencyKey(), OrderId: id, CommandSha256: sum[:]})
	if err != nil {
		return err
	}
	return in.Done(done, 0, "admin command %d: %s", id, orderState(done.GetOrder()))
}

func refuseOrder(in *frame.Invocation, id uint32) error {
	why, err := in.Required("why")
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.RefuseOrder, &joulev1.RefuseOrderRequest{Key: in.IdempotencyKey(), OrderId: id, Why: why})
	if err != nil {
		return err
	}
	return in.Done(resp, 0, "admin command %d is refused: %s", id, resp.GetOrder().GetText())
}

func listWaiting(in *frame.Invocation) error {
	resp, err := frame.Call(in, frame.Client.ListOrders, &joulev1.ListOrdersRequest{WaitingOnly: true, PageSize: frame.PageMax})
	if err != nil {
		return err
	}
	if len(resp.Orders) == 0 {
		return in.Done(resp, 0, "no admin command waits for approval")
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "NUMBER", Align: output.Right}, output.Column{Title: "BY"}, output.Column{Title: "LAPSES"}, output.Column{Title: "MISSING", Align: output.Right}, output.Column{Title: "ORDER"})
		for _, o := range resp.Orders {
			t.Row(render.IDName(o.Id), o.By, render.Moment(o.LapsesUnixMs), render.IDName(o.ApprovalsMissing), o.Text)
		}
		return t.Write(w)
	})
	if resp.More {
		return errors.Join(err, in.Incomplete("more commands are pending: joule audit-log --after %d", resp.NextAfterId))
	}
	return err
}

// orderState says what has become of an order, and who agreed.
func orderState(o *joulev1.Order) string {
	state := o.GetState()
	if n := o.GetApprovalsMissing(); n > 0 {
		state = "waits for " + render.Count(int(n), "approval")
	}
	if by := o.GetApprovedBy(); len(by) > 0 {
		state += ", approved by " + strings.Join(by, " and ")
	}
	return state
}

func writeOrder(w io.Writer, r *joulev1.GetOrderResponse) error {
	o, effect := r.Order, r.GetEffect()
	var f output.Fields
	f.Add(fmt.Sprint("command ", o.Id), "%s", o.Text)
	f.Add("given", "%s by %s (%s%s)", render.Moment(o.UnixMs), o.By, o.Role, signedMark(o))
	f.Add("state", "%s", orderState(o))
	if effect != nil {
		f.Add("lapses", "%s", render.Moment(o.LapsesUnixMs))
	}
	for _, note := range effect.GetNotes() {
		f.Add("note", "%s", note)
	}
	for _, warning := range effect.GetWarnings() {
		f.Add("WARNING", "%s", warning)
	}
	if why := effect.GetRefusal(); why != "" {
		f.Add("WOULD FAIL", "%s", why)
	}
	if err := f.Write(w); err != nil || len(effect.GetBalances()) == 0 {
		return err
	}
	t := output.NewTable(output.Column{Title: "ACCOUNT"}, output.Column{Title: "BEFORE", Align: output.Point}, output.Column{Title: "AFTER", Align: output.Point}, output.Column{Title: "CURRENCY"})
	for _, b := range effect.Balances {
		c := money.Currency(b.Currency)
		t.Row(b.Account, money.Number(c, b.Before), money.Number(c, b.After), c.String())
	}
	_, err := fmt.Fprintln(w)
	return errors.Join(err, t.Write(w))
}

func signedMark(o *joulev1.Order) string {
	if o.Signed {
		return ", signed"
	}
	return ""
}
