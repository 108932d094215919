package command

import (
	"cmp"
	"fmt"
	"io"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const hintReceivers = "`joule notify list` lists the receivers"

func (b *builder) notify() *cli.Command {
	add := func(channel, arg, usage, example string) *cli.Command {
		return b.command(leaf{
			name: channel, usage: usage, args: []string{arg}, changing: true, flags: whoseFlags(), notFound: hintAccounts, exists: hintReceivers,
			description: "An operator who names nobody gets the operators' alerts. Example: joule notify add " + channel + " " + example,
			run:         func(in *invocation) error { return addReceiver(in, channel) },
		})
	}
	return group("notify", "be told of trouble, fines and payouts",
		group("add", "add a receiver",
			add("mail", "ADDRESS", "have notifications sent by mail", "ann@example.com"),
			add("webhook", "URL", "have notifications posted, and print the secret of their signatures", "https://example.com/joule")),
		b.command(leaf{name: "list", usage: "list receivers, and how many messages wait for each", flags: append(whoseFlags(), pageFlags("receivers")...), notFound: hintAccounts, run: listReceivers}),
		b.command(leaf{name: "remove", usage: "send a receiver nothing more", args: []string{"NUMBER"}, changing: true, notFound: hintReceivers, run: removeReceiver}),
		b.command(leaf{name: "test", usage: "send a receiver a test message now", args: []string{"NUMBER"}, notFound: hintReceivers, run: testReceiver}))
}

func notified(r *joulev1.Receiver) string {
	return cmp.Or(r.GetCustomer(), r.GetSupplier(), "the operators")
}

func addReceiver(in *invocation, channel string) error {
	customer, supplier, err := in.whose()
	if err != nil {
		return err
	}
	resp, err := call(in, Client.AddReceiver, &joulev1.AddReceiverRequest{Key: in.idempotencyKey(), Customer: customer, Supplier: supplier, Channel: channel, Address: in.arg(0)})
	if err != nil {
		return err
	}
	r, secret := resp.GetReceiver(), ""
	if resp.Secret != "" {
		secret = ". Its secret is shown only now: " + resp.Secret
	}
	return in.done(resp, 0, "receiver %d added for %s: try it with `joule notify test %[1]d`%[3]s", r.GetId(), notified(r), secret)
}

func listReceivers(in *invocation) error {
	customer, supplier, err := in.whose()
	if err != nil {
		return err
	}
	after, limit, err := in.page()
	if err != nil {
		return err
	}
	resp, err := call(in, Client.ListReceivers, &joulev1.ListReceiversRequest{Customer: customer, Supplier: supplier, PageSize: limit, AfterId: after})
	if err != nil {
		return err
	}
	err = in.result(resp, 0, func(w io.Writer) error {
		t := reportTable([]string{"receiver", "for", "by", "address", "last taken"}, "WAITING")
		for _, r := range resp.Receivers {
			t.Row(idName(r.Id), notified(r), r.Channel, r.Address, moment(r.LastTakenUnixMs), fmt.Sprint(r.Waiting))
		}
		return t.Write(w)
	})
	if n := len(resp.Receivers); err == nil && resp.More && n > 0 {
		err = in.cut("there are more receivers: --after %d shows them", resp.Receivers[n-1].Id)
	}
	return err
}

func removeReceiver(in *invocation) error {
	id, err := in.number(0)
	if err != nil {
		return err
	}
	r, err := call(in, Client.RemoveReceiver, &joulev1.RemoveReceiverRequest{Key: in.idempotencyKey(), ReceiverId: id})
	if err != nil {
		return err
	}
	return in.done(r, 0, "receiver %d removed: %s", id, r.Address)
}

func testReceiver(in *invocation) error {
	id, err := in.number(0)
	if err != nil {
		return err
	}
	resp, err := call(in, Client.TestReceiver, &joulev1.TestReceiverRequest{ReceiverId: id})
	if err != nil {
		return err
	}
	if resp.Failure != "" {
		return fmt.Errorf("receiver %d didn't take the test message: %s", id, output.Clean(resp.Failure))
	}
	return in.done(resp, 0, "receiver %d took the test message", id)
}
