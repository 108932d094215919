package billing

import (
	"cmp"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/cli/internal/render"
	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const hintReceivers = "`joule notify list` lists the receivers"

func notifyCommand(b *frame.Builder) *cli.Command {
	add := func(channel, arg, usage, example string) *cli.Command {
		return b.Command(frame.Leaf{
			Name: channel, Usage: usage, Args: []string{arg}, Changing: true, Flags: whoseFlags(), NotFound: frame.HintAccounts, Exists: hintReceivers,
			Description: "Without --customer or --supplier, an operator subscribes to the operators' alerts. Example: joule notify add " + channel + " " + example,
			Run:         func(in *frame.Invocation) error { return addReceiver(in, channel) },
		})
	}
	return frame.Group("notify", "manage notifications of alerts, fines and payouts",
		frame.Group("add", "add a receiver",
			add("mail", "ADDRESS", "send notifications by email", "ann@example.com"),
			add("webhook", "URL", "send notifications to a webhook, and print its signing secret", "https://example.com/joule")),
		b.Command(frame.Leaf{Name: "list", Usage: "list receivers and their queued messages", Flags: append(whoseFlags(), frame.PageFlags("receivers")...), NotFound: frame.HintAccounts, Run: listReceivers}),
		b.Command(frame.Leaf{Name: "remove", Usage: "remove a receiver", Args: []string{"NUMBER"}, Changing: true, NotFound: hintReceivers, Run: removeReceiver}),
		b.Command(frame.Leaf{Name: "test", Usage: "send a test message to a receiver", Args: []string{"NUMBER"}, NotFound: hintReceivers, Run: testReceiver}))
}

func notified(r *joulev1.Receiver) string {
	return cmp.Or(r.GetCustomer(), r.GetSupplier(), "the operators")
}

func addReceiver(in *frame.Invocation, channel string) error {
	customer, supplier, err := whose(in)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.AddReceiver, &joulev1.AddReceiverRequest{Key: in.IdempotencyKey(), Customer: customer, Supplier: supplier, Channel: channel, Address: in.Arg(0)})
	if err != nil {
		return err
	}
	r, secret := resp.GetReceiver(), ""
	if resp.Secret != "" {
		secret = ". Its secret is shown only now: " + resp.Secret
	}
	return in.Done(resp, 0, "receiver %d added for %s: try it with `joule notify test %[1]d`%[3]s", r.GetId(), notified(r), secret)
}

func listReceivers(in *frame.Invocation) error {
	customer, supplier, err := whose(in)
	if err != nil {
		return err
	}
	after, limit, err := in.Page()
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.ListReceivers, &joulev1.ListReceiversRequest{Customer: customer, Supplier: supplier, PageSize: limit, AfterId: after})
	if err != nil {
		return err
	}
	err = in.Result(resp, 0, func(w io.Writer) error {
		t := render.ReportTable([]string{"receiver", "for", "by", "address", "last delivered"}, "WAITING")
		for _, r := range resp.Receivers {
			t.Row(render.IDName(r.Id), notified(r), r.Channel, r.Address, render.Moment(r.LastTakenUnixMs), fmt.Sprint(r.Waiting))
		}
		return t.Write(w)
	})
	if n := len(resp.Receivers); err == nil && resp.More && n > 0 {
		err = in.Incomplete("there are more receivers: --after %d shows them", resp.Receivers[n-1].Id)
	}
	return err
}

func removeReceiver(in *frame.Invocation) error {
	id, err := in.NumberArg(0)
	if err != nil {
		return err
	}
	r, err := frame.Call(in, frame.Client.RemoveReceiver, &joulev1.RemoveReceiverRequest{Key: in.IdempotencyKey(), ReceiverId: id})
	if err != nil {
		return err
	}
	return in.Done(r, 0, "receiver %d removed: %s", id, r.Address)
}

func testReceiver(in *frame.Invocation) error {
	id, err := in.NumberArg(0)
	if err != nil {
		return err
	}
	resp, err := frame.Call(in, frame.Client.TestReceiver, &joulev1.TestReceiverRequest{ReceiverId: id})
	if err != nil {
		return err
	}
	if resp.Failure != "" {
		return fmt.Errorf("receiver %d didn't accept the test message: %s", id, output.Clean(resp.Failure))
	}
	return in.Done(resp, 0, "receiver %d accepted the test message", id)
}
