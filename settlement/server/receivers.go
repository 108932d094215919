package server

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
)

// testTimeout ends a test message before the CLI gives its call up.
const testTimeout = 8 * time.Second

var channels = map[string]ledger.Channel{"mail": ledger.ChannelMail, "webhook": ledger.ChannelWebhook}

// notifiedParty refuses two names, which also keeps a customer from a supplier's receivers, and the reverse.
func notifiedParty(customer, supplier string) (ledger.Party, string, error) {
	switch {
	case customer != "" && supplier != "":
		return 0, "", invalid("customer, supplier: want at most one, got %.64q and %.64q", customer, supplier)
	case customer != "":
		return ledger.PartyCustomer, customer, nil
	case supplier != "":
		return ledger.PartySupplier, supplier, nil
	}
	return ledger.PartyTreasury, "", nil
}

// AddReceiver implements SettlementServiceHandler.
func (s *Server) AddReceiver(ctx context.Context, r *joulev1.AddReceiverRequest) (*joulev1.AddReceiverResponse, error) {
	party, name, err := notifiedParty(r.Customer, r.Supplier)
	if err != nil {
		return nil, err
	}
	channel, ok := channels[r.Channel]
	if !ok {
		return nil, invalid("channel: want mail or webhook, got %.64q", r.Channel)
	}
	if err := s.cfg.Courier.Check(channel, r.Address); err != nil {
		return nil, invalid("%v", err)
	}
	res, err := s.submit(ctx, r.Key, &ledger.AddReceiver{Party: party, Name: name, Channel: channel, Address: r.Address})
	if err != nil {
		return nil, err
	}
	added, err := s.receiver(ctx, uint32(res.ID))
	out := &joulev1.AddReceiverResponse{Receiver: apiReceiver(&added)}
	if added.Channel == ledger.ChannelWebhook {
		out.Secret = s.cfg.Courier.Webhooks.Secret(&added)
	}
	return out, err
}

// RemoveReceiver implements SettlementServiceHandler.
func (s *Server) RemoveReceiver(ctx context.Context, r *joulev1.RemoveReceiverRequest) (*joulev1.Receiver, error) {
	if _, err := s.submit(ctx, r.Key, &ledger.RemoveReceiver{Receiver: r.ReceiverId}); err != nil {
		return nil, err
	}
	removed, err := s.receiver(ctx, r.ReceiverId)
	return apiReceiver(&removed), err
}

// TestReceiver implements SettlementServiceHandler. It sends past the outbox, so that the caller
// learns what went wrong.
func (s *Server) TestReceiver(ctx context.Context, r *joulev1.TestReceiverRequest) (*joulev1.TestReceiverResponse, error) {
	res, err := s.submit(ctx, rand.Text(), &ledger.CountTestMessage{Receiver: r.ReceiverId})
	if err != nil {
		return nil, err
	}
	to, err := s.receiver(ctx, r.ReceiverId)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, testTimeout)
	defer cancel()
	out := &joulev1.TestReceiverResponse{}
	if err := s.cfg.Courier.Send(ctx, &to, ledger.Message{Number: res.ID, Queued: s.node.Now(), Code: "test", Text: "This is a test: notifications reach you."}); err != nil {
		out.Failure = fmt.Sprintf("%.300s", string([]rune(err.Error()))) // a stranger's answer may be long, or no UTF-8
	}
	return out, nil
}

// ListReceivers implements SettlementServiceHandler.
func (s *Server) ListReceivers(ctx context.Context, r *joulev1.ListReceiversRequest) (*joulev1.ListReceiversResponse, error) {
	party, name, err := notifiedParty(r.Customer, r.Supplier)
	if err != nil {
		return nil, err
	}
	page, more, err := list(ctx, s, r.AfterId, r.PageSize, func(l *ledger.Ledger) (uint32, error) {
		if _, ok := l.Customer(r.Customer); !ok && r.Customer != "" {
			return 0, notFound("customer %q", r.Customer)
		}
		if _, ok := l.Supplier(r.Supplier); !ok && r.Supplier != "" {
			return 0, notFound("supplier %q", r.Supplier)
		}
		return l.ReceiverCount(), nil
	}, func(n names, id uint32) *joulev1.Receiver {
		if row, _ := n.l.Receiver(id); !row.Removed && (name == "" || row.Party == party && row.Name == name) {
			return apiReceiver(&row)
		}
		return nil
	})
	return &joulev1.ListReceiversResponse{Receivers: page, More: more}, err
}

func (s *Server) receiver(ctx context.Context, id uint32) (r ledger.Receiver, err error) {
	err = s.node.Read(ctx, func(l *ledger.Ledger) error { r, _ = l.Receiver(id); return nil })
	return r, err
}

func apiReceiver(r *ledger.Receiver) *joulev1.Receiver {
	out := &joulev1.Receiver{Id: r.ID, Channel: r.Channel.String(), Address: r.Address, Waiting: uint32(len(r.Outbox)), LastTakenUnixMs: int64(r.LastTaken)}
	if r.Party == ledger.PartyCustomer {
		out.Customer = r.Name
	} else {
		out.Supplier = r.Name
	}
	return out
}

// ownReceiver restricts a request to the caller's receivers.
func ownReceiver(party ledger.Party) scope {
	return func(ctx context.Context, s *Server, req any, subject string) error {
		id := req.(interface{ GetReceiverId() uint32 }).GetReceiverId()
		r, err := s.receiver(ctx, id)
		if err == nil && (r.Party != party || r.Name != subject) {
			return notFound("receiver %d", id)
		}
		return err
	}
}
