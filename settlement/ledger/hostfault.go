package ledger

import "math"

const (
	// WholeFault is the weight of an outage. A failed start weighs less.
	WholeFault = 1000
	// faultHalfLifeMs is the time in which a fault loses half its weight.
	faultHalfLifeMs = 7 * dayMs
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

// inheritFaults gives a new host the mean faults of its supplier's recorded hosts. Retired hosts
// count too, so enrolling a machine again doesn't clear its record.
func (l *Ledger) inheritFaults(id HostID, supplier SupplierID) {
	var faults, hosts uint64
	for i := range l.hostRecords {
		r := &l.hostRecords[i]
		if l.hosts.get(int(r.Host)).supplier == supplier {
			faults += uint64(r.FaultsAt(l.now))
			hosts++
		}
	}
	if faults > 0 {
		l.hostRecords.put(HostRecord{Host: id, Faults: uint32(faults / hosts), FaultAt: l.now})
	}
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
