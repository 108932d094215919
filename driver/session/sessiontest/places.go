package sessiontest

import (
	"cmp"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

// Place is what the server knows of a lease of a pool. The zero value: it stands by.
type Place struct {
	Epoch     uint32 // under which it holds a slot; 0: it holds none
	Suspended bool   // the epoch isn't acknowledged any more
	GiveUp    bool   // until the member has given it up
	Taken     uint32 // the epoch under which another has had its slot; 0: nobody has
	Alone     bool
	Overtime  uint32 // the epoch of its overtime
}

// Put sets a lease's place and pushes it to the host.
func (s *Server) Put(lease wire.LeaseID, p Place) {
	s.mu.Lock()
	s.places[lease] = p
	s.note()
	s.mu.Unlock()
	for _, st := range s.open() {
		// A session that is ending will not deliver it; the next heartbeat's answer does.
		_ = st.send(&joulev1.SessionDown{Message: &joulev1.SessionDown_Places{Places: &joulev1.Places{
			Places: []*joulev1.Place{p.wire(&joulev1.Member{LeaseId: uint64(lease)})},
		}}})
	}
}

// Member returns a pool member's state as a heartbeat last reported it, or nil.
func (s *Server) Member(lease wire.LeaseID) *joulev1.Member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.members[lease]
}

// wire builds the answer to a member's entry in a heartbeat.
func (p Place) wire(m *joulev1.Member) *joulev1.Place {
	claims := m.GetEpoch()
	return &joulev1.Place{
		LeaseId: m.GetLeaseId(), Epoch: p.Epoch, Alone: p.Alone, OvertimeEpoch: p.Overtime,
		Renewed: claims != 0 && claims == p.Epoch && !p.Suspended,
		GiveUp:  p.GiveUp && m.GetGivenUp() < p.Epoch,
		Taken:   claims != 0 && claims < p.Taken,
	}
}

// recordMembers stores a heartbeat's members, and flags any that goes back to an epoch that
// it gave up. The caller holds mu.
func (s *Server) recordMembers(hb *joulev1.Heartbeat) {
	for _, m := range hb.GetMembers() {
		lease := wire.LeaseID(m.GetLeaseId())
		if last := s.members[lease]; last != nil && (m.GetGivenUp() < last.GetGivenUp() || m.GetEpoch() != 0 && m.GetEpoch() <= last.GetGivenUp()) {
			s.violation("lease %d says %v after %v", lease, m, last)
		}
		s.members[lease] = m
	}
}

// heartbeatAck builds the acknowledgement of a heartbeat. The caller holds mu.
func (s *Server) heartbeatAck(hb *joulev1.Heartbeat) *joulev1.HeartbeatAck {
	ack := &joulev1.HeartbeatAck{Number: hb.GetNumber(), Standing: s.hooks.Standing, Membership: s.hooks.Membership}
	if s.hooks.MemberHeartbeatMs == 0 {
		return ack
	}
	ack.ServerList, ack.Servers = cmp.Or(s.hooks.List, 1), cmp.Or(s.hooks.Servers, 1)
	for _, m := range hb.GetMembers() {
		lease := wire.LeaseID(m.GetLeaseId())
		p := s.places[lease]
		if p.Epoch != 0 && p.Epoch <= m.GetGivenUp() {
			p.Epoch, p.GiveUp = 0, false // it is for others now
			s.places[lease] = p
		}
		ack.Places = append(ack.Places, p.wire(m))
	}
	return ack
}
