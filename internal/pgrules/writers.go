package pgrules

import "slices"

// Session is a process of the primary that may write WAL.
type Session struct {
	PID     int64
	Written int64 // bytes of WAL since it began; 0 if that can't be measured
	Writing bool  // it has a transaction ID, or builds an index, or vacuums

	recent int64 // its part of the last recentBytes
}

// recentBytes is how much of the newest WAL shows who the writers are. It isn't a time, since a paused session would
// then soon look harmless.
const recentBytes = SegmentBytes

// Writers finds the sessions that write most of the WAL.
type Writers struct {
	Position int64 // of the WAL's end at the last observation

	sessions   []Session
	unmeasured int64 // the part of the last recentBytes whose sessions ended too soon, or can't be measured
}

// Observe takes the end of the WAL, and the sessions in the order of their IDs.
func (w *Writers) Observe(position int64, sessions []Session) {
	if w.Position == 0 {
		w.Position, w.sessions = position, sessions
		return
	}
	total := max(position-w.Position, 0)
	age := func(bytes int64) int64 { return bytes * recentBytes / (recentBytes + total) }
	unmeasured := total
	for i := range sessions {
		s := &sessions[i]
		before, _ := findSession(w.sessions, s.PID)
		written := min(max(s.Written-before.Written, 0), total)
		s.recent = age(before.recent + written)
		unmeasured -= written
	}
	for _, before := range w.sessions {
		if _, goesOn := findSession(sessions, before.PID); !goesOn && before.recent > recentBytes/4 { // the rest was probably this writer's last WAL
			unmeasured = 0
		}
	}
	w.Position, w.sessions, w.unmeasured = position, sessions, age(w.unmeasured+max(unmeasured, 0))
}

func findSession(sessions []Session, pid int64) (Session, bool) {
	at, found := slices.BinarySearchFunc(sessions, pid, func(s Session, pid int64) int { return int(s.PID - pid) })
	if !found {
		return Session{}, false
	}
	return sessions[at], true
}

// Heavy returns the sessions that have written more than half of an equal share of the recent WAL. If most of that WAL
// is unmeasured, it adds all sessions that are writing.
func (w *Writers) Heavy() (pids []int64) {
	var writers int64
	for _, s := range w.sessions {
		if s.recent > 0 {
			writers++
		}
	}
	for _, s := range w.sessions {
		if s.recent*writers > recentBytes/2 || s.Writing && w.unmeasured > recentBytes/2 {
			pids = append(pids, s.PID)
		}
	}
	return pids
}
