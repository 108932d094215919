package startcode

// Fault says whose fault a failed start or a task's end is, by its host's word. It decides what becomes of the task.
// A host's record changes only with proof (rule H3).
type Fault int

// The faults.
const (
	Unclear  Fault = iota // the host's or the job's: only another host can show which
	Customer              // its money or its client is missing
	Price                 // nobody's: the host is too expensive for the job
	Job                   // it would fail on every host
	Host
	Card // nobody's: the card is dead, or its owner is using it
)

// Fault is the one place that decides whose fault an ending is.
func (c Code) Fault() Fault {
	switch c {
	case CannotPay, NoClient:
		return Customer
	case AboveCap:
		return Price
	case BadJob, EndedUnready:
		return Job
	case HostFailed, Interrupted:
		return Host
	case GPUWithheld, GPULost, GPUCrashed:
		return Card
	default:
		return Unclear
	}
}

// MayBeHosts reports whether the host may be broken.
func (f Fault) MayBeHosts() bool { return f == Host || f == Unclear }

// SparesJob reports whether the job is known not to be the cause, so that the ending uses up none of its tries.
func (f Fault) SparesJob() bool { return f == Host || f == Card }
