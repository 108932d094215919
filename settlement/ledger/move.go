package ledger

// MoveReason is why a slot changed hands. Replicated numbers: append only.
type MoveReason uint8

// The reasons.
const (
	MoveUnsaid     MoveReason = 0
	MoveHostSilent MoveReason = 1 // a majority of the servers didn't hear the holder's host any more
	MoveTaskEnded  MoveReason = 2
	MoveNotReady   MoveReason = 3 // its readiness probe failed, or hadn't passed in time
	MoveLeaving    MoveReason = 4 // its host or Nomad was about to stop it
	MovePromoted   MoveReason = 5 // somebody asked for it
	MoveDrill      MoveReason = 6
	MoveReturned   MoveReason = 7  // the holder was silent, and came back before another had the slot
	MoveNeeded     MoveReason = 8  // nobody held it: the pool has more to do
	MoveStarting   MoveReason = 9  // its holder was still starting when another member was ready
	MoveSpread     MoveReason = 10 // its holder shared a host or a supplier with another holder
	MoveCheaper    MoveReason = 11 // a ready standby serves for less
)

// String returns the reason in plain words.
func (r MoveReason) String() string {
	return nameOf(r, "host silent", "task ended", "not ready", "leaving", "promoted", "drill", "returned", "needed", "starting", "spread", "cheaper")
}

// since returns the version that introduced the reason (see Requires). An unknown reason
// needs the present version, because its refusal names the last known one.
func (r MoveReason) since() CommandKind {
	switch {
	case r == MoveUnsaid:
		return KindActivateSlot
	case r <= MoveReturned:
		return KindMoveSlot
	case r == MoveNeeded:
		return KindSizePool
	case r <= MoveSpread:
		return KindRebalanceSlot
	case r == MoveCheaper:
		return KindCheaperSlot
	}
	return KindLast
}

// given reports whether the holder has released the slot itself, so that no term has to
// expire first.
func (r MoveReason) given() bool {
	switch r {
	case MoveTaskEnded, MoveNotReady, MoveLeaving, MovePromoted, MoveDrill, MoveStarting, MoveSpread, MoveCheaper:
		return true
	}
	return false
}

// Side returns whose fault it is (rule T4).
func (r MoveReason) Side() FaultSide {
	switch r {
	case MoveHostSilent:
		return SideSupplier
	case MoveTaskEnded, MoveNotReady:
		return SideWorkload
	}
	return SideNone
}

// SlotMoved follows a SlotTaken and says why (rule T4).
type SlotMoved struct {
	Slot  SlotID
	Epoch uint32 // the new one
	Lease LeaseID
	Why   MoveReason
}

func (*SlotMoved) Kind() EntryKind { return EntrySlotMoved }

func (m *SlotMoved) Fields(f *Fields) {
	Num(f, "slot", &m.Slot)
	Num(f, "epoch", &m.Epoch)
	Num(f, "lease", &m.Lease)
	Num(f, "why", &m.Why)
}

func (m *SlotMoved) lease() LeaseID { return m.Lease }
