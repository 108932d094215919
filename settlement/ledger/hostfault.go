package ledger

import "math"

const (
	// WholeFault is the weight of an outage. A failed start weighs less.
	WholeFault = 1000
	// faultHalfLifeMs is the time in which a fault loses half its weight.
	faultHalfLifeMs = 7 * dayMs
	// quarantineInheritedMs is for how long after its last change a quarantine passes to new hosts.
	quarantineInheritedMs = 4 * faultHalfLifeMs
)

// FaultsAt returns the weight of the host's faults at a time (rule H2).
func (r *HostRecord) FaultsAt(now Time) uint32 {
	age := uint64(max(now-r.FaultAt, 0))
	halved := uint64(r.Faults) >> (age / faultHalfLifeMs)
	return uint32(halved - halved*(age%faultHalfLifeMs)/(2*faultHalfLifeMs))
}

// RecordFault adds a supplier-side fault to a host's record. It fines nobody.
type RecordFault struct {
	Host   string
	Weight uint32 // at most WholeFault
	Why    string
	Outage bool // else a failed start or challenge
}

// Kind implements Command.
func (*RecordFault) Kind() CommandKind { return KindRecordFault }

// Fields implements Command.
func (c *RecordFault) Fields(f *Fields) {
	f.Text("host", &c.Host)
	Num(f, "weight", &c.Weight)
	f.Text("why", &c.Why)
	f.Bool("outage", &c.Outage)
}

func (l *Ledger) recordFault(c *RecordFault) Result {
	var ck check
	ck.within("weight", uint64(c.Weight), 1, WholeFault)
	ck.text("why", c.Why, WhyBytesMax)
	if res, ok := ck.result(); !ok {
		return res
	}
	r, res := l.recordOf(c.Host)
	if res.Code != CodeOK {
		return res
	}
	r.Faults = uint32(min(uint64(r.FaultsAt(l.now))+uint64(c.Weight), math.MaxUint32))
	r.FaultAt, r.LastFault, r.WasOutage = l.now, c.Why, c.Outage
	l.hostRecords.put(r)
	return Result{}
}

// inheritFaults gives a new host the mean faults of its supplier's recorded hosts. The new host may
// be an old machine under another name, so it also inherits the record of each retired host (rule H2).
// Beside a quarantined host that isn't retired, it begins on trial.
func (l *Ledger) inheritFaults(id HostID, supplier SupplierID) {
	heir := HostRecord{Host: id, FaultAt: l.now}
	var faults, hosts uint64
	for i := range l.hostRecords {
		r := &l.hostRecords[i]
		h := l.hosts.get(int(r.Host))
		if h.supplier != supplier {
			continue
		}
		faults += uint64(r.FaultsAt(l.now))
		hosts++
		switch {
		case !l.follows(RevisionHolds):
		case h.retired:
			heir.inherit(r, l.now)
		case r.recentlyQuarantined(l.now) && heir.Quarantine == NotQuarantined:
			heir.Quarantine, heir.QuarantinedAt = OnTrial, l.now
		}
	}
	if faults > 0 || heir.Quarantine != NotQuarantined {
		heir.Faults = max(heir.Faults, uint32(faults/hosts))
		l.hostRecords.put(heir)
	}
}

// bequeathFaults passes a retired host's record to the hosts that its supplier has enrolled since its
// last fault, or in the day before. One of them may be the same machine, enrolled before it was retired.
// It spares those with an open lease, which have shown that they work.
func (l *Ledger) bequeathFaults(id HostID) {
	old, _ := l.HostRecord(id)
	if !l.follows(RevisionHolds) || old.LastFault == "" {
		return
	}
	supplier := l.hosts.get(int(id)).supplier
	for i := range l.hostRecords {
		r := &l.hostRecords[i]
		h := l.hosts.get(int(r.Host))
		// While a host's faults are only inherited, FaultAt is when it was enrolled.
		enrolledSince := r.Host > id && r.LastFault == "" && r.FaultAt > 0 && r.FaultAt >= old.FaultAt-dayMs
		if h.supplier == supplier && !h.retired && h.openLeases == 0 && enrolledSince {
			r.inherit(&old, l.now)
		}
	}
}

// inherit makes a record at least as bad as another host's. An inherited quarantine ends by a test
// task, which is due when the other host's was.
func (r *HostRecord) inherit(from *HostRecord, now Time) {
	r.Faults = max(r.Faults, from.FaultsAt(r.FaultAt))
	if !from.recentlyQuarantined(now) || r.Quarantine == Quarantined && r.Quarantines > from.Quarantines {
		return
	}
	r.Quarantines = max(r.Quarantines, from.Quarantines)
	switch {
	case from.Quarantine == Quarantined:
		r.Quarantine, r.QuarantinedAt = Quarantined, from.QuarantinedAt
	case r.Quarantine == NotQuarantined:
		r.Quarantine, r.QuarantinedAt = OnTrial, now
	}
}

func (r *HostRecord) recentlyQuarantined(now Time) bool {
	return r.Quarantine != NotQuarantined && now-r.QuarantinedAt < quarantineInheritedMs
}

// Quarantine says whether a host that kept failing gets work (rule H3). Replicated numbers.
type Quarantine uint8

// The states of a quarantine.
const (
	NotQuarantined Quarantine = 0
	Quarantined    Quarantine = 1 // the host gets no new lease
	OnTrial        Quarantine = 2 // it ranks last until its test task has run
)

// SetQuarantine changes a host's quarantine.
type SetQuarantine struct {
	Host  string
	State Quarantine
}

// Kind implements Command.
func (*SetQuarantine) Kind() CommandKind { return KindSetQuarantine }

// Fields implements Command.
func (c *SetQuarantine) Fields(f *Fields) {
	f.Text("host", &c.Host)
	Num(f, "state", &c.State)
}

func (l *Ledger) setQuarantine(c *SetQuarantine) Result {
	var ck check
	ck.within("state", uint64(c.State), 0, uint64(OnTrial))
	if res, ok := ck.result(); !ok {
		return res
	}
	r, res := l.recordOf(c.Host)
	if res.Code != CodeOK || r.Quarantine == c.State {
		return res
	}
	switch c.State {
	case NotQuarantined:
		r.Quarantines = 0
	case Quarantined:
		r.Quarantines++
	}
	r.Quarantine, r.QuarantinedAt = c.State, l.now
	l.hostRecords.put(r)
	return Result{}
}

// QuarantinedHosts returns the records of the hosts that are quarantined or on trial.
func (l *Ledger) QuarantinedHosts() (records []HostRecord) {
	for i := range l.hostRecords {
		if l.hostRecords[i].Quarantine != NotQuarantined {
			records = append(records, l.hostRecords[i])
		}
	}
	return records
}
