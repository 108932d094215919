package standby

import "github.com/joulecloud/joule/settlement/wire"

// Place is a settlement server's view of a pool member. It may be stale.
type Place struct {
	Lease   wire.LeaseID
	Epoch   uint32 // under which it holds a slot; 0: it holds none
	Renewed bool   // the epoch that the heartbeat claims is acknowledged
	GiveUp  bool   // another member is to have the slot
	Taken   bool   // another lease has had the slot since the epoch that the heartbeat claims
	Alone   bool   // no other member can take the slot

	Stay          bool   // it is leaving, and is to go on until a starting member is ready
	Unhurried     bool   // beside GiveUp: nobody waits for its requests to end
	Unwanted      bool   // Nomad is to stop its allocation; the other fields are ignored then
	OvertimeEpoch uint32 // under which it is paid for running without a slot
	Memo          Memo   // version 0: the member has the newest
}

// ApplyPlaces applies places that a server pushed outside an acknowledgement. They renew no
// term. It returns the members whose state has changed.
func (t *Terms) ApplyPlaces(places []Place) (changed []wire.LeaseID) {
	for _, p := range places {
		if m := t.members[p.Lease]; m != nil && t.applyPlace(m, p) {
			changed = append(changed, p.Lease)
		}
	}
	return changed
}

// applyPlace updates a member from a server's view of it. Epochs only grow, so a stale view
// changes nothing.
func (t *Terms) applyPlace(m *member, p Place) (changed bool) {
	if p.Unwanted {
		changed, m.directives.Unwanted = !m.directives.Unwanted, true
		return changed
	}
	if p.Memo.Version > m.Memo.Version {
		m.Memo, t.snapshot, changed = p.Memo, nil, true
	}
	if p.Stay {
		m.directives.Stays++
	}
	if p.OvertimeEpoch > m.directives.OvertimeEpoch {
		m.directives.OvertimeEpoch, changed = p.OvertimeEpoch, true
	}
	another := p.Epoch == 0 && m.Epoch == 0 && m.GivenUp != 0
	if m.Leaving && !m.free && (p.Alone || another) {
		m.free, changed = true, true
	}
	switch {
	case p.Epoch == 0 || p.Epoch <= m.GivenUp || p.Epoch < m.Epoch:
	case p.GiveUp:
		if p.Epoch > m.directives.Asked {
			m.directives.Asked, m.directives.Unhurried, changed = p.Epoch, p.Unhurried, true
		}
		if !m.DrainsFirst {
			changed = m.markQuit(p.Epoch) || changed
		}
	case p.Epoch > m.Epoch && p.Epoch > max(m.quit, m.directives.Asked) && !p.Taken && !m.Leaving:
		// Heartbeats claim the new epoch from now on. The task runs under it once a majority
		// agrees.
		m.priorUntil = max(m.priorUntil, m.until())
		m.Epoch, m.acks, m.quit, m.directives.Asked = p.Epoch, nil, 0, 0
		t.snapshot, changed = nil, true
	}
	return changed
}

// markQuit records that the member must give up an epoch.
func (m *member) markQuit(epoch uint32) (changed bool) {
	changed = epoch > m.quit
	m.quit = max(m.quit, epoch)
	return changed
}

// ReleaseSlot lets a member with DrainsFirst give up the epoch that the leader asked for.
func (t *Terms) ReleaseSlot(lease wire.LeaseID) {
	if m := t.members[lease]; m != nil {
		m.markQuit(m.directives.Asked)
	}
}

// GaveUp records that a member has given up an epoch and all earlier ones. That must be on
// disk, and the task must be frozen or run only to finish.
func (t *Terms) GaveUp(lease wire.LeaseID, epoch uint32) {
	m := t.members[lease]
	if m == nil || epoch <= m.GivenUp {
		return
	}
	m.GivenUp, m.priorUntil = epoch, 0
	if m.Epoch <= epoch {
		m.Epoch, m.acks = 0, nil
	}
	if m.quit <= epoch {
		m.quit = 0
	}
	if m.directives.Asked <= epoch {
		m.directives.Asked = 0
	}
	t.snapshot = nil
}
