package standby

import "github.com/joulecloud/joule/settlement/wire"

// Place is what a settlement server knows of a lease of a pool. It may be behind.
type Place struct {
	Lease   wire.LeaseID
	Epoch   uint32 // under which it holds a slot; 0: it holds none
	Renewed bool   // the epoch that the heartbeat claims is acknowledged
	GiveUp  bool   // another member is to have the slot
	Taken   bool   // another lease has had the slot since the epoch that the heartbeat claims
	Alone   bool   // no other member can take the slot

	Stay          bool   // it is leaving, and is to go on until a starting member is ready
	Unhurried     bool   // beside GiveUp: nobody waits for its requests to end
	Unwanted      bool   // Nomad is to stop its allocation; such a place says nothing else
	OvertimeEpoch uint32 // under which it is paid for running without a slot
}

// Heed takes in places that a server tells out of turn. They renew nothing. It returns the
// members for which something has changed.
func (t *Terms) Heed(places []Place) (changed []wire.LeaseID) {
	for _, p := range places {
		if m := t.members[p.Lease]; m != nil && t.heed(m, p) {
			changed = append(changed, p.Lease)
		}
	}
	return changed
}

// heed has the member follow its place, unless it knows better. An epoch is only ever
// followed by a higher one, so that a server that is behind changes nothing.
func (t *Terms) heed(m *member, p Place) (changed bool) {
	if p.Unwanted {
		changed, m.told.Unwanted = !m.told.Unwanted, true
		return changed
	}
	if p.Stay {
		m.told.Stays++
	}
	if p.OvertimeEpoch > m.told.OvertimeEpoch {
		m.told.OvertimeEpoch, changed = p.OvertimeEpoch, true
	}
	another := p.Epoch == 0 && m.Epoch == 0 && m.GivenUp != 0
	if m.Leaving && !m.free && (p.Alone || another) {
		m.free, changed = true, true
	}
	switch {
	case p.Epoch == 0 || p.Epoch <= m.GivenUp || p.Epoch < m.Epoch:
	case p.GiveUp:
		if p.Epoch > m.told.Asked {
			m.told.Asked, m.told.Unhurried, changed = p.Epoch, p.Unhurried, true
		}
		if !m.DrainsFirst {
			changed = m.leave(p.Epoch) || changed
		}
	case p.Epoch > m.Epoch && p.Epoch > max(m.quit, m.told.Asked) && !p.Taken && !m.Leaving:
		// From now on heartbeats claim it. It runs under it once a majority agrees.
		m.kept = max(m.kept, m.until())
		m.Epoch, m.acks, m.quit, m.told.Asked = p.Epoch, nil, 0, 0
		t.said, changed = nil, true
	}
	return changed
}

// leave has the member give an epoch up.
func (m *member) leave(epoch uint32) (changed bool) {
	changed = epoch > m.quit
	m.quit = max(m.quit, epoch)
	return changed
}

// LetGo has a member that drains first give up the epoch that it was asked for.
func (t *Terms) LetGo(lease wire.LeaseID) {
	if m := t.members[lease]; m != nil {
		m.leave(m.told.Asked)
	}
}

// GaveUp notes that a member has given an epoch up, and those before it: it stands still,
// or runs on only to end, and that is on disk.
func (t *Terms) GaveUp(lease wire.LeaseID, epoch uint32) {
	m := t.members[lease]
	if m == nil || epoch <= m.GivenUp {
		return
	}
	m.GivenUp, m.kept = epoch, 0
	if m.Epoch <= epoch {
		m.Epoch, m.acks = 0, nil
	}
	if m.quit <= epoch {
		m.quit = 0
	}
	if m.told.Asked <= epoch {
		m.told.Asked = 0
	}
	t.said = nil
}
