package ledger_test

import (
	"fmt"
	"testing"

	"github.com/joulecloud/joule/settlement/ledger"
)

func TestReceiversAreBounded(t *testing.T) {
	o := newOffice(t, ledger.ApprovalPolicy{Operators: 1})
	add := func(n uint32) ledger.Command {
		return &ledger.AddReceiver{Party: ledger.PartyCustomer, Name: "acme", Channel: ledger.ChannelMail, Address: fmt.Sprint(n, "@example.com")}
	}
	for n := range uint32(ledger.ReceiversMax) {
		o.must(add(n))
	}
	o.send("k", add(0), ledger.CodeExists, "receiver 1")
	o.send("k", add(99), ledger.CodeForbidden, "remove one")
	for n := uint32(ledger.ReceiversMax); n < ledger.ReceiversPerDayMax; n++ {
		o.must(&ledger.RemoveReceiver{Receiver: n})
		o.must(add(n))
	}
	o.must(&ledger.RemoveReceiver{Receiver: 2})
	o.send("k", add(99), ledger.CodeForbidden, "24 hours")

	test := &ledger.CountTestMessage{Receiver: 1}
	for range ledger.TestsPerDayMax {
		o.must(test)
	}
	o.send("k", test, ledger.CodeForbidden, "today")
	queue := func(cause ledger.Cause) ledger.Command {
		return &ledger.QueueMessage{Receiver: 1, Causes: []ledger.Cause{cause}, Code: "fine", Text: "text"}
	}
	for cause := range ledger.Cause(ledger.MessagesPerDayMax) {
		o.must(&ledger.AckMessage{Receiver: 1, Number: o.must(queue(cause)).ID})
	}
	o.send("k", queue(7), ledger.CodeExists, "was told")
	o.send("k", queue(999), ledger.CodeForbidden, "limit")

	o.now += 86_400_000
	o.must(add(99))
	o.must(test)
	for cause := range ledger.Cause(ledger.OutboxMax) {
		o.must(queue(1000 + cause))
	}
	o.send("k", queue(999), ledger.CodeForbidden, "limit")
}
