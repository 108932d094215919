package gateway

import (
	"maps"
	"slices"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

const (
	memberSilent   = joulev1.MemberState_MEMBER_STATE_UNSPECIFIED
	memberStarting = joulev1.MemberState_MEMBER_STATE_STARTING
	memberReady    = joulev1.MemberState_MEMBER_STATE_READY
	memberDraining = joulev1.MemberState_MEMBER_STATE_DRAINING
	memberFailed   = joulev1.MemberState_MEMBER_STATE_FAILED
)

// mergeMembers makes one list of what several servers say of a service's members.
func mergeMembers(reports []*joulev1.Service) (out []*joulev1.ServiceMember) {
	states := map[uint64]joulev1.MemberState{}
	for _, s := range reports {
		for _, m := range s.Members {
			states[m.LeaseId] = max(states[m.LeaseId], m.State)
		}
	}
	for _, lease := range slices.Sorted(maps.Keys(states)) {
		out = append(out, &joulev1.ServiceMember{LeaseId: lease, State: states[lease]})
	}
	return out
}

// memberState is what the servers say of a lease. One that they don't list has ended. mu is held.
func (s *service) memberState(lease uint64) joulev1.MemberState {
	for _, m := range s.spec.Members {
		if m.LeaseId == lease {
			return m.State
		}
	}
	return memberFailed
}

// countMembers counts the members that are in one of the states; mu is held.
func (s *service) countMembers(states ...joulev1.MemberState) (n int) {
	for _, m := range s.spec.Members {
		if slices.Contains(states, m.State) {
			n++
		}
	}
	return n
}
