package ledger

import "math"

// HostRecord is what the servers have observed of a host: its measured hardware and its faults.
// It moves no money. Placement ranks hosts by it, and the servers cap new leases by it.
type HostRecord struct {
	Host HostID

	MeasuredAt Time   // of the last CPU challenge that the host passed; 0: never
	Speed      uint32 // of one core, where ReferenceSpeed is the reference core's
	Throughput uint32 // the best speed of all cores together
	MemoryMiB  uint32 // the most that the host has proved
	GPUs       []GPUCard

	Faults    uint32 // at FaultAt, where a whole fault is WholeFault: see FaultsAt
	FaultAt   Time
	LastFault string // why; "": the faults are inherited
	WasOutage bool   // the last one

	Quarantine    Quarantine
	QuarantinedAt Time   // when Quarantine last changed
	Quarantines   uint32 // in a row, without a passed trial
}

// GPUCard is a GPU as its host's NVML reports it. Nobody has verified it.
type GPUCard struct {
	Model     string
	MemoryMiB uint32
}

// Fields implements Lister.
func (c *GPUCard) Fields(f *Fields) {
	f.Text("model", &c.Model)
	Num(f, "memory_mib", &c.MemoryMiB)
}

func (r HostRecord) rowID() uint32 { return uint32(r.Host) }

// Fields implements Lister.
func (r *HostRecord) Fields(f *Fields) {
	Num(f, "host", &r.Host)
	Num(f, "measured_at", &r.MeasuredAt)
	Num(f, "speed", &r.Speed)
	Num(f, "throughput", &r.Throughput)
	Num(f, "memory_mib", &r.MemoryMiB)
	List(f, "gpus", &r.GPUs)
	Num(f, "faults", &r.Faults)
	Num(f, "fault_at", &r.FaultAt)
	f.Text("last_fault", &r.LastFault)
	f.Bool("was_outage", &r.WasOutage)
	Num(f, "quarantine", &r.Quarantine)
	Num(f, "quarantined_at", &r.QuarantinedAt)
	Num(f, "quarantines", &r.Quarantines)
}

// HostRecord returns a host's record. Without one it returns false, and an empty record of the host.
// The list of GPUs may not be changed.
func (l *Ledger) HostRecord(id HostID) (HostRecord, bool) {
	r, ok := l.hostRecords.get(uint32(id))
	r.Host = id
	return r, ok
}

// recordOf returns the record of a command's host.
func (l *Ledger) recordOf(host string) (HostRecord, Result) {
	id, ok := hostNamed(l, host)
	if !ok {
		return HostRecord{}, refuse(CodeNotFound, "host %s not found", quote(host))
	}
	r, _ := l.HostRecord(id)
	return r, Result{}
}

func (l *Ledger) checkHostRecord(ck *check, r HostRecord) {
	ck.gpuCards(r.GPUs)
	ck.within("quarantine", uint64(r.Quarantine), 0, uint64(OnTrial))
	for _, at := range []Time{r.MeasuredAt, r.FaultAt, r.QuarantinedAt} {
		ck.within("time", uint64(at), 0, uint64(l.now))
	}
}

// ReferenceSpeed is the speed of the reference core, against which challenges are timed.
const ReferenceSpeed = 1000

// RecordMeasurement records the result of a challenge (rule H1). A value of 0 was not measured.
type RecordMeasurement struct {
	Host       string
	Speed      uint32
	Throughput uint32
	MemoryMiB  uint32
	GPUs       []GPUCard // replace the recorded ones
}

// Kind implements Command.
func (*RecordMeasurement) Kind() CommandKind { return KindRecordMeasurement }

// Fields implements Command.
func (c *RecordMeasurement) Fields(f *Fields) {
	f.Text("host", &c.Host)
	Num(f, "speed", &c.Speed)
	Num(f, "throughput", &c.Throughput)
	Num(f, "memory_mib", &c.MemoryMiB)
	List(f, "gpus", &c.GPUs)
}

func (c *check) gpuCards(cards []GPUCard) {
	c.within("number of gpus", uint64(len(cards)), 0, LeaseGPUsMax)
	for _, card := range cards {
		c.text("gpus.model", card.Model, RefBytesMax)
	}
}

// recordMeasurement keeps the best amounts, because load only ever lowers a result. The speed falls
// by a tenth at most, so a host that has become slow loses its rank over several challenges.
func (l *Ledger) recordMeasurement(c *RecordMeasurement) Result {
	var ck check
	ck.gpuCards(c.GPUs)
	if res, ok := ck.result(); !ok {
		return res
	}
	r, res := l.recordOf(c.Host)
	if res.Code != CodeOK {
		return res
	}
	if c.Speed > 0 {
		r.MeasuredAt = l.now
		r.Speed = max(c.Speed, r.Speed-r.Speed/10)
	}
	r.Throughput = max(r.Throughput, c.Throughput)
	r.MemoryMiB = max(r.MemoryMiB, c.MemoryMiB)
	r.GPUs = append([]GPUCard(nil), c.GPUs...)
	l.hostRecords.put(r)
	return Result{}
}

// DiscardMeasurement makes a host an unmeasured one again, which ranks lower but isn't capped
// (rule H1). The servers give it for an early result that they doubt and can't repeat.
type DiscardMeasurement struct{ Host string }

// Kind implements Command.
func (*DiscardMeasurement) Kind() CommandKind { return KindDiscardMeasurement }

// Fields implements Command.
func (c *DiscardMeasurement) Fields(f *Fields) { f.Text("host", &c.Host) }

func (l *Ledger) discardMeasurement(c *DiscardMeasurement) Result {
	r, res := l.recordOf(c.Host)
	if res.Code != CodeOK || r.MeasuredAt == 0 {
		return res
	}
	r.MeasuredAt, r.Speed, r.Throughput, r.MemoryMiB = 0, 0, 0, 0
	l.hostRecords.put(r)
	return Result{}
}

// MilliCores returns how many cores the host has proved, in thousandths; 0 if it was never measured.
// A host that answers slowly on purpose gains nothing below a quarter of the reference speed.
func (r *HostRecord) MilliCores() uint64 {
	if r.MeasuredAt == 0 {
		return 0
	}
	return max(1000, uint64(r.Throughput)*1000/uint64(max(r.Speed, ReferenceSpeed/4)))
}

// Cap returns the most CPU and memory that a lease on the host may claim (rule H1). It leaves room
// for what a challenge can't show: threads that share a core, and memory that the system uses.
func (r *HostRecord) Cap() (milliCores, memoryMiB uint32) {
	milliCores, memoryMiB = math.MaxUint32, math.MaxUint32
	if proved := r.MilliCores(); proved > 0 {
		wholeCores := (2*proved + 999) / 1000
		milliCores = uint32(min(wholeCores*1000, math.MaxUint32))
	}
	if r.MemoryMiB > 0 {
		memoryMiB = uint32(min(uint64(r.MemoryMiB)*3/2, math.MaxUint32))
	}
	return milliCores, memoryMiB
}
