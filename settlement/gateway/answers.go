package gateway

import (
	"sync"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// answers counts a service's status codes and latencies, for its customer.
type answers struct {
	mu     sync.Mutex
	counts *joulev1.Answers // nil before the first
}

// count notes an answer whose headers go out now.
func (a *answers) count(status int, arrived time.Time, waited time.Duration) {
	took := time.Since(arrived)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.counts == nil {
		a.counts = joulev1.NewAnswers()
	}
	a.counts.CountStatus(uint32(status), 1)
	a.counts.Latency.Observe(took)
	a.counts.Wait.Observe(waited)
}

func (a *answers) snapshot() *joulev1.Answers {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.counts == nil {
		return nil
	}
	return joulev1.NewAnswers().Add(a.counts)
}
