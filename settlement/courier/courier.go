// Package courier hands one notification to a mail relay or a webhook. Strangers choose the
// addresses, so it checks them, and keeps the servers' own network out of its errors.
package courier

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// Courier sends by the channels that a server has. The zero value has none.
type Courier struct {
	Mail     *Mail
	Webhooks *Webhooks
}

// Check refuses an address that this server can't or won't send to.
func (c Courier) Check(channel ledger.Channel, address string) error {
	switch {
	case channel == ledger.ChannelMail && c.Mail != nil:
		return checkMailbox(address)
	case channel == ledger.ChannelWebhook && c.Webhooks != nil:
		return c.Webhooks.checkURL(address)
	}
	return fmt.Errorf("channel: %q isn't set up: the operator adds it to the notify block of server.hcl", channel)
}

// Send makes one attempt, and returns nil if the message was taken.
func (c Courier) Send(ctx context.Context, to *ledger.Receiver, m ledger.Message) error {
	if err := c.Check(to.Channel, to.Address); err != nil {
		return err
	}
	send := c.Webhooks.send
	if to.Channel == ledger.ChannelMail {
		send = c.Mail.send
	}
	err := send(ctx, to, m)
	if err != nil && ctx.Err() != nil {
		return errors.New("no answer in time")
	}
	if dns, ok := errors.AsType[*net.DNSError](err); ok {
		return fmt.Errorf("can't resolve %q", dns.Name)
	}
	if op, ok := errors.AsType[*net.OpError](err); ok {
		return op.Err
	}
	return err
}

// identity tells a receiver from all others, also from one that gets its id after a restore.
func identity(r *ledger.Receiver) []byte {
	return fmt.Appendf(nil, "joule receiver v1 %d %d %d %q %q", r.ID, r.Added, r.Party, r.Name, r.Address)
}

// messageID is the same on every server and in every attempt, so a receiver can drop repeats.
func messageID(to *ledger.Receiver, m ledger.Message) string {
	return fmt.Sprintf("msg_%.16x", sha256.Sum256(fmt.Appendf(identity(to), " %d %d", m.Number, m.Queued)))
}

func queuedAt(m ledger.Message) time.Time { return time.UnixMilli(int64(m.Queued)).UTC() }
