package command

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/client"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/order"
	"github.com/joulecloud/joule/settlement/wire"
)

// hashDigits is how much of a command's hash people see and type.
const hashDigits = 32

func (b *builder) approve() *cli.Command {
	return b.command(leaf{
		name: "approve", usage: "list the orders that wait for approval, or show one and decide", args: []string{"[NUMBER]"}, changing: true,
		description: "With NUMBER it shows what the order would do, and at a terminal asks. Examples: joule approve 7; joule approve 7 --refuse --why 'no such invoice'",
		flags: []cli.Flag{
			yesFlag("approve without being asked"),
			&cli.StringFlag{Name: "hash", Usage: "approve only if the order has this `HASH`, which was shown with it"},
			&cli.BoolFlag{Name: "refuse", Usage: "end the order without carrying it out", DisableDefaultText: true},
			&cli.StringFlag{Name: "why", Usage: "`REASON` for --refuse, kept for good"},
		},
		notFound: "`joule approve` lists the orders that wait", run: approve,
	})
}

func approve(in *invocation) error {
	if in.arg(0) == "" {
		if in.c.Bool("yes") || in.c.Bool("refuse") {
			return invalid(in.synopsis(), "NUMBER: missing")
		}
		return listWaiting(in)
	}
	id, err := in.number(0)
	if err != nil {
		return err
	}
	if in.c.Bool("refuse") {
		return refuseOrder(in, id)
	}
	resp, err := call(in, Client.GetOrder, &joulev1.GetOrderRequest{OrderId: id})
	if err != nil {
		return err
	}
	// Words and hash both come from the command's bytes, so a server can't show one order and
	// have another approved.
	cmd, err := wire.DecodeCommand(resp.GetOrder().GetCommand())
	if err != nil {
		return failed(exitInternal, "upgrade this program", "order %d can't be read: %v", id, err)
	}
	resp.Order.Text = order.Describe(cmd)
	sum := sha256.Sum256(resp.Order.Command)
	hash := hex.EncodeToString(sum[:])
	if want := strings.ToLower(in.c.String("hash")); in.c.IsSet("hash") && (len(want) < hashDigits || !strings.HasPrefix(hash, want)) {
		return invalid("", "--hash: order %d has %s (got %q)", id, hash[:hashDigits], short(want))
	}
	if !in.json || !in.c.Bool("yes") {
		if err := in.result(resp, 0, func(w io.Writer) error { return writeOrder(w, resp) }); err != nil {
			return err
		}
	}
	if !in.c.Bool("yes") {
		if resp.Order.State != "waiting" {
			return nil
		}
		if !in.canAsk() || !in.askYes("Approve order %d?", id) {
			in.hint("it goes on waiting; to decide: joule approve %d --yes --hash %s, or --refuse --why REASON", id, hash[:hashDigits])
			return nil
		}
	}
	done, err := call(in, Client.ApproveOrder, &joulev1.ApproveOrderRequest{Key: in.idempotencyKey(), OrderId: id, CommandSha256: sum[:]})
	if err != nil {
		return err
	}
	return in.done(done, 0, "order %d: %s", id, orderState(done.GetOrder()))
}

func refuseOrder(in *invocation, id uint32) error {
	why, err := in.required("why")
	if err != nil {
		return err
	}
	resp, err := call(in, Client.RefuseOrder, &joulev1.RefuseOrderRequest{Key: in.idempotencyKey(), OrderId: id, Why: why})
	if err != nil {
		return err
	}
	return in.done(resp, 0, "order %d is refused: %s", id, resp.GetOrder().GetText())
}

func listWaiting(in *invocation) error {
	resp, err := call(in, Client.ListOrders, &joulev1.ListOrdersRequest{WaitingOnly: true, PageSize: pageMax})
	if err != nil {
		return err
	}
	if len(resp.Orders) == 0 {
		return in.done(resp, 0, "no order waits for approval")
	}
	err = in.result(resp, 0, func(w io.Writer) error {
		t := output.NewTable(output.Column{Title: "NUMBER", Align: output.Right}, output.Column{Title: "BY"}, output.Column{Title: "LAPSES"}, output.Column{Title: "MISSING", Align: output.Right}, output.Column{Title: "ORDER"})
		for _, o := range resp.Orders {
			t.Row(idName(o.Id), o.By, moment(o.LapsesUnixMs), idName(o.ApprovalsMissing), o.Text)
		}
		return t.Write(w)
	})
	if resp.More {
		return errors.Join(err, in.cut("more orders wait: joule audit-log --after %d", resp.NextAfterId))
	}
	return err
}

// orderState says what has become of an order, and who agreed.
func orderState(o *joulev1.Order) string {
	state := o.GetState()
	if n := o.GetApprovalsMissing(); n > 0 {
		state = "waits for " + count(int(n), "approval")
	}
	if by := o.GetApprovedBy(); len(by) > 0 {
		state += ", approved by " + strings.Join(by, " and ")
	}
	return state
}

func writeOrder(w io.Writer, r *joulev1.GetOrderResponse) error {
	o, effect := r.Order, r.GetEffect()
	var f output.Fields
	f.Add(fmt.Sprint("order ", o.Id), "%s", o.Text)
	f.Add("given", "%s by %s (%s%s)", moment(o.UnixMs), o.By, o.Role, signedMark(o))
	f.Add("state", "%s", orderState(o))
	if effect != nil {
		f.Add("lapses", "%s", moment(o.LapsesUnixMs))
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

// waitingOrder returns the server's answer if err means that an order was queued, else nil.
func waitingOrder(err error) *client.Error {
	if e, ok := errors.AsType[*client.Error](err); ok && e.Reason == joulev1.ErrorReason_ERROR_REASON_WAITING {
		return e
	}
	return nil
}

// reportWaiting prints a queued order as a command's result, and passes other outcomes on. The
// exit code isn't 0, so that no script takes the order for done.
func (in *invocation) reportWaiting(outcome error) error {
	waiting := waitingOrder(outcome)
	if waiting == nil {
		return outcome
	}
	if err := in.value(map[string]any{"order_id": waiting.Order, "state": "waiting", "key": in.key}, func(w io.Writer) error {
		_, err := fmt.Fprintln(w, output.Clean(waiting.Message))
		return err
	}); err != nil {
		return err
	}
	in.hint("nothing has changed yet; another operator runs: joule approve %d", waiting.Order)
	return &commandEnded{exit: exitWaiting}
}
