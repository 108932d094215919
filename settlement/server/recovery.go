package server

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

// ConfirmRecovery implements SettlementServiceHandler.
func (s *Server) ConfirmRecovery(ctx context.Context, r *joulev1.ConfirmRecoveryRequest) (*joulev1.ConfirmRecoveryResponse, error) {
	if _, err := s.submit(ctx, r.Key, &ledger.ConfirmRecovery{Why: r.Why}); err != nil {
		return nil, err
	}
	return &joulev1.ConfirmRecoveryResponse{}, nil
}

const (
	endedEvery = time.Second
	// endedAfter is how many checks in a row a connected host must neither list a lease nor send a
	// record of it. A final record that still waits on the host's disk comes sooner.
	endedAfter = 5
)

// doubtedLease is a lease that was open at a recovery, and that its host hasn't listed since.
type doubtedLease struct {
	seq    uint64 // of its last record
	missed int    // checks in a row
}

// CloseEndedLeases is a duty of the leader. A lease that ended in a lost part of the history is
// open again after the recovery, and its host has long deleted the final record. The duty closes
// such leases at their last known usage, and blames nobody.
func (s *Server) CloseEndedLeases(ctx context.Context) {
	var recovery ledger.Recovery
	var doubted map[ledger.LeaseID]*doubtedLease
	for {
		var ended []ledger.LeaseID
		_ = s.node.ReadHere(func(l *ledger.Ledger) { // fails only while the node starts or stops
			if last, _ := l.LastRecovery(); last != recovery {
				recovery, doubted = last, openUpTo(l, ledger.LeaseID(last.Leases.Last))
			}
			ended = s.checkDoubted(l, doubted)
		})
		for _, id := range ended {
			_, err := s.propose(ctx, derivedKey("ended before a recovery", fmt.Sprint(id)), &ledger.CloseLease{Lease: id, Reason: ledger.CloseFinished})
			s.log.LogAttrs(ctx, slog.LevelInfo, "closing a lease that ended in the lost history", slog.Uint64("lease", uint64(id)), slog.Any("error", err))
		}
		select {
		case <-ctx.Done():
			return
		case <-time.After(endedEvery):
		}
	}
}

// openUpTo returns the open leases up to a number.
func openUpTo(l *ledger.Ledger, last ledger.LeaseID) map[ledger.LeaseID]*doubtedLease {
	open := map[ledger.LeaseID]*doubtedLease{}
	for id, ok := l.NextOpenLease(0); ok && id <= last; id, ok = l.NextOpenLease(id) {
		open[id] = &doubtedLease{}
	}
	return open
}

// checkDoubted forgets the leases that are closed or listed, and returns those that have ended.
func (s *Server) checkDoubted(l *ledger.Ledger, doubted map[ledger.LeaseID]*doubtedLease) (ended []ledger.LeaseID) {
	for id, d := range doubted {
		lease, _ := l.Lease(id)
		listed, known := s.hosts.sessions.listedLeases(lease.Host)
		switch {
		case lease.Reason != ledger.CloseNone, slices.Contains(listed, uint64(id)):
			delete(doubted, id)
		case !known, lease.LastSeq != d.seq:
			d.seq, d.missed = lease.LastSeq, 0
		case d.missed < endedAfter:
			d.missed++
		default:
			ended = append(ended, id)
		}
	}
	return ended
}

// listedLeases returns the leases in a host's last heartbeat. complete is false if the host isn't
// connected, or may have more.
func (ss *sessions) listedLeases(host ledger.HostID) (ids []uint64, complete bool) {
	ss.mu.Lock()
	defer ss.mu.Unlock()
	sess := ss.live[host]
	if sess == nil {
		return nil, false
	}
	beat := sess.lastBeat.Load()
	return beat.GetLeaseIds(), beat != nil && len(beat.LeaseIds) < wire.HeartbeatLeasesMax && time.Since(ss.last[host]) < 2*endedEvery
}
