package pgrules

import "slices"

// Sender is a process of the primary that streams WAL to a standby.
type Sender struct {
	Copy     string
	Rank     int   // the copy's place in the list of required copies that this process has loaded; 0: none
	Replayed int64 // the position up to which the standby has been sent, has stored and has replayed the WAL
	Valid    bool  // the standby uses its own replication slot, and hasn't diverged
}

// Step is the primary's next step.
type Step int

// The steps.
const (
	Steady     Step = iota // the memo lists exactly the copies that commits wait for
	Blocked                // no standby keeps up, so commits wait
	Settling               // a change isn't complete
	SetMemo                // list the returned standbys, and wait until the memo shows them
	SetRequire             // make commits wait for Quorum.Required
)

// Quorum is the state machine of a primary. It decides which standbys commits wait for, and which the memo lists.
type Quorum struct {
	MaxLag   int64    // bytes of WAL that a standby may have left to replay
	Required []string // the standbys that commits wait for; none: commits can't succeed

	settled bool  // all senders had loaded Required at the previous step
	mark    int64 // the end of the commits that didn't wait for all of Required; 0: not known yet
}

// Next returns the next step, given the standbys in the memo and the end of the primary's WAL.
func (q *Quorum) Next(listed []string, flushed int64, senders []Sender) (Step, []string) {
	// Each sender loads a new list by itself. New copies stand first in it, so a sender's rank shows when it has.
	for _, s := range senders {
		if s.Rank != slices.Index(q.Required, s.Copy)+1 {
			q.unsettle()
			return Settling, nil
		}
	}
	wasSettled := q.settled
	q.settled = true

	wanted := q.wanted(flushed, senders)
	if len(wanted) == 0 { // the last standbys stay required, and so can still take over
		return Blocked, nil
	}
	if !slices.Equal(wanted, q.Required) {
		// A copy leaves the memo before commits stop waiting for it.
		staying := slices.DeleteFunc(slices.Clone(listed), func(name string) bool { return !slices.Contains(wanted, name) })
		if len(staying) < len(listed) {
			return SetMemo, staying
		}
		q.Required = wanted
		q.unsettle()
		return SetRequire, nil
	}
	if slices.Equal(listed, q.Required) {
		return Steady, nil
	}

	// A copy enters the memo once it has the commits that didn't wait for it.
	if !wasSettled { // flushed may have been read before the last sender loaded the list
		return Settling, nil
	}
	if q.mark == 0 {
		q.mark = flushed
	}
	for _, s := range senders {
		if s.Rank > 0 && s.Replayed < q.mark {
			return Settling, nil
		}
	}
	return SetMemo, q.Required
}

func (q *Quorum) unsettle() {
	q.settled = false
	q.mark = 0
}

// wanted returns the standbys that keep up: first the new ones, and then the required ones in their order.
func (q *Quorum) wanted(flushed int64, senders []Sender) []string {
	var joining, keeping []string
	for _, s := range senders {
		lag := flushed - s.Replayed
		switch {
		case !s.Valid:
		case s.Rank == 0 && lag < q.MaxLag/4:
			joining = append(joining, s.Copy)
		case s.Rank > 0 && lag < q.MaxLag:
			keeping = append(keeping, s.Copy)
		}
	}
	for _, name := range q.Required {
		if slices.Contains(keeping, name) {
			joining = append(joining, name)
		}
	}
	return joining
}

// OutrunsStandbys reports whether writers must pause so that the quickest standby keeps up.
func (q *Quorum) OutrunsStandbys(flushed int64, senders []Sender, disk Disk) bool {
	limit := min(q.MaxLag, disk.BacklogMax()) / 2
	outruns := false
	for _, s := range senders {
		if !s.Valid || s.Rank == 0 {
			continue
		}
		if flushed-s.Replayed <= limit {
			return false
		}
		outruns = true
	}
	return outruns
}
