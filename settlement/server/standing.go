package server

import (
	"context"
	"log/slog"
	"strings"
	"sync/atomic"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
)

// acknowledgeHeartbeat sends a host its standing, after the stop commands that it may have missed.
func (s *sessionServer) acknowledgeHeartbeat(ctx context.Context, sess *session, beat *joulev1.Heartbeat) error {
	ack := &joulev1.HeartbeatAck{Number: beat.Number}
	if !s.addGoodStanding(sess, beat, ack) {
		if err := s.addLeadersStanding(ctx, sess, beat, ack); err != nil {
			return err
		}
	}
	return sess.send(&joulev1.SessionDown{Message: &joulev1.SessionDown_HeartbeatAck{HeartbeatAck: ack}})
}

// addGoodStanding fills in the list of servers, and the host's standing if all is well. A lease that
// was opened a moment ago may be unknown here, a stop taken back, and an offer not read yet after a
// start: bad news is the leader's, or nobody's.
func (s *sessionServer) addGoodStanding(sess *session, beat *joulev1.Heartbeat, ack *joulev1.HeartbeatAck) bool {
	ack.Membership = sess.servers.ifChanged(s.membership.get(s.cfg.Membership))
	if s.node.Follows(followedWithin) {
		_ = s.node.ReadHere(func(l *ledger.Ledger) {
			if standing, stops := s.standingOf(l, sess, beat); len(stops) == 0 && standing.Refused == "" {
				ack.Standing = standing
			}
		})
	}
	return ack.Standing != nil
}

// addLeadersStanding asks the leader, and sends the stop commands. It waits no longer than a
// heartbeat: without answers, all hosts would connect anew in each long election.
func (s *sessionServer) addLeadersStanding(ctx context.Context, sess *session, beat *joulev1.Heartbeat, ack *joulev1.HeartbeatAck) error {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	var stops []*joulev1.LeaseCommand
	if err := s.node.Read(ctx, func(l *ledger.Ledger) error { ack.Standing, stops = s.standingOf(l, sess, beat); return nil }); err != nil {
		s.log.LogAttrs(ctx, slog.LevelDebug, "cannot tell a host how it stands", slog.String("host", sess.host.Name), slog.Any("error", err))
	}
	for _, c := range stops {
		if err := sess.send(&joulev1.SessionDown{Message: &joulev1.SessionDown_LeaseCommand{LeaseCommand: c}}); err != nil {
			return err
		}
	}
	return nil
}

// standingOf returns a host's offer, whether it would get a lease, and a stop command for each of its
// leases that should no longer run, since the first one may have been lost.
func (s *sessionServer) standingOf(l *ledger.Ledger, sess *session, beat *joulev1.Heartbeat) (standing *joulev1.Standing, stops []*joulev1.LeaseCommand) {
	standing = &joulev1.Standing{Refused: l.Refused(sess.host.ID), CompactRecords: s.node.ReadCompact(), BucketHost: s.cfg.bucketHost()}
	if h, ok := l.HostByID(sess.host.ID); ok {
		standing.Supplier = names{l}.supplier(h.Supplier)
		if h.HasOffer {
			standing.Offer = sess.offer.message(h.Offer.With(h.ExtraOffer))
		}
	}
	for _, id := range beat.LeaseIds {
		v, ok := l.Lease(ledger.LeaseID(id))
		switch {
		case !ok || v.Host != sess.host.ID:
			stops = append(stops, &joulev1.LeaseCommand{LeaseId: id, Stop: joulev1.StopReason_STOP_REASON_UNKNOWN_LEASE})
		case v.StopAsked != ledger.CloseNone:
			stops = append(stops, &joulev1.LeaseCommand{LeaseId: id, Stop: stopReason(l, v.ID, v.StopAsked)})
		case v.Reason != ledger.CloseNone:
			stops = append(stops, &joulev1.LeaseCommand{LeaseId: id, Stop: stopReason(l, v.ID, v.Reason)})
		}
	}
	return standing, stops
}

// bucketHost returns the host and port of the bucket for volumes, or "" if the region has none.
func (c *Config) bucketHost() string {
	if c.Volumes == nil {
		return ""
	}
	_, host, _ := strings.Cut(c.Volumes.Endpoint, "://")
	return host
}

// lastOffer keeps a host's prices as a message, which would take a twentieth of each heartbeat's time to make.
type lastOffer struct{ atomic.Pointer[offerMessage] }

type offerMessage struct {
	prices  dimension.Prices
	message *joulev1.Prices
}

// message returns the prices as a message, which nobody may change.
func (o *lastOffer) message(prices dimension.Prices) *joulev1.Prices {
	last := o.Load()
	if last == nil || last.prices != prices {
		last = &offerMessage{prices, joulev1.NewPrices(prices)}
		o.Store(last)
	}
	return last.message
}

// followedWithin is how lately a server must have heard the leader to say by itself how a
// host stands.
const followedWithin = time.Second

// stopReason is what the host is told about a lease that must end or has ended.
func stopReason(l *ledger.Ledger, id ledger.LeaseID, r ledger.CloseReason) joulev1.StopReason {
	switch {
	case r == ledger.CloseOperator:
		return joulev1.StopReason_STOP_REASON_OPERATOR
	case r != ledger.CloseFunds:
		return joulev1.StopReason_STOP_REASON_UNSPECIFIED // hostd stops the task all the same
	case l.OutOfBudget(id):
		return joulev1.StopReason_STOP_REASON_BUDGET
	}
	return joulev1.StopReason_STOP_REASON_FUNDS
}
