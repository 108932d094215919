package examiner

import "time"

const (
	// doubtedExams is how many of a host's first results may be low only because its owner was using it.
	doubtedExams = 2
	// doubtWait is how long such a result stands before it is repeated or discarded.
	doubtWait = 20 * time.Minute
)

// doubt is what a server remembers of a host's first results. Later results need no doubt, because
// the best one counts.
type doubt struct {
	begun     bool
	examsLeft int       // whose results will be doubted
	since     time.Time // when the doubted result was recorded; zero: there is none
	retried   bool
}

// noteUnmeasured begins the doubt, once for each host.
func (d *doubt) noteUnmeasured() {
	if !d.begun {
		d.begun, d.examsLeft = true, doubtedExams
	}
}

// noteResult notes that a step of an exam has recorded a result. A wrong answer ends all doubt.
func (d *doubt) noteResult(x *exam, now time.Time) {
	if !x.hasResult {
		x.hasResult, x.doubted = true, d.examsLeft > 0
		d.examsLeft = max(d.examsLeft-1, 0)
	}
	switch {
	case x.missed:
		d.examsLeft, d.since = 0, time.Time{}
	case x.doubted:
		d.since = now
	default:
		d.since = time.Time{}
	}
}

func (d *doubt) isDue(now time.Time) bool { return !d.since.IsZero() && now.Sub(d.since) >= doubtWait }
