package server

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// members is what a session keeps of a host with members of pools.
type members struct {
	standingSent time.Time   // when the host was last sent its standing
	sending      atomic.Bool // that is under way

	gateways uint64   // version of the list of gateways that the host has heard
	callers  []uint64 // those of its last heartbeat that the ledger knew
}

// renewTerms acknowledges the epochs of a host's members at once, without asking the
// leader. Once per ordinary heartbeat interval it adds the host's standing, or sends it in the
// background if that needs the leader.
func (s *sessionServer) renewTerms(ctx context.Context, sess *session, beat *joulev1.Heartbeat) error {
	if n, most := len(beat.Members), len(beat.LeaseIds); n > most {
		return invalid("heartbeat: members: at most as many as lease_ids, %d, got %d", most, n)
	}
	heard := make([]witness.Member, len(beat.Members))
	for i, m := range beat.Members {
		heard[i] = witness.Member{Lease: ledger.LeaseID(m.LeaseId), Epoch: m.Epoch, Ready: m.Ready, GivenUp: m.GivenUp, Leaving: m.Leaving, Ended: m.Ended,
			Starting: m.Starting, Trial: m.Trial, Draining: m.Draining, Overtime: m.Overtime, Progress: m.Progress, MemoVersion: m.MemoVersion}
		if ledger.ValidMemo(m.Status) && ledger.ValidMemo(m.NextMemo) { // hostd sends no others
			heard[i].Status, heard[i].NextMemo = m.Status, m.NextMemo
		}
	}
	ack := &joulev1.HeartbeatAck{Number: beat.Number}
	var strange ledger.LeaseID
	err := s.node.ReadHere(func(l *ledger.Ledger) {
		places, counts := s.cfg.Witness.Heartbeat(l, sess.host.ID, heard, time.Duration(beat.TermMs)*time.Millisecond)
		for _, p := range places {
			ack.Places = append(ack.Places, apiPlace(p))
			if p.Foreign {
				strange = p.Lease
			}
		}
		if counts {
			list, voters := s.cfg.ServerList()
			ack.ServerList, ack.Servers = list, uint32(voters)
		}
	})
	if err != nil {
		return err
	}
	if strange != 0 {
		s.away.note(ctx, s.log, time.Now(), sess.host.Name, "strange lease", fmt.Errorf("lease L%d isn't this host's, or of no pool", strange))
	}
	if now := time.Now(); now.Sub(sess.members.standingSent) >= s.cfg.Heartbeat {
		sess.members.standingSent = now
		if !s.addGoodStanding(sess, beat, ack) && sess.members.sending.CompareAndSwap(false, true) {
			go func() {
				defer sess.members.sending.Store(false)
				_ = s.acknowledgeHeartbeat(ctx, sess, beat) // the session's reader notices a broken stream
			}()
		}
	}
	if err := sess.send(&joulev1.SessionDown{Message: &joulev1.SessionDown_HeartbeatAck{HeartbeatAck: ack}}); err != nil {
		return err
	}
	return s.sendGateways(sess, beat.Members)
}

func apiPlace(p witness.Place) *joulev1.Place {
	return &joulev1.Place{LeaseId: uint64(p.Lease), Epoch: p.Epoch, Renewed: p.Renewed, GiveUp: p.GiveUp, Taken: p.Taken, Alone: p.Alone,
		Stay: p.Stay, Unhurried: p.Unhurried, Unwanted: p.Unwanted, OvertimeEpoch: p.Overtime, MemoVersion: p.Memo.Version, Memo: p.Memo.Text}
}

// SendPlace sends a member's place to its host, if that has a session here. If the message
// is lost, the next acknowledgement carries the same.
func (s *Server) SendPlace(host ledger.HostID, p witness.Place) {
	s.hosts.sessions.tell(host, &joulev1.SessionDown{Message: &joulev1.SessionDown_Places{Places: &joulev1.Places{Places: []*joulev1.Place{apiPlace(p)}}}})
}
