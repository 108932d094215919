package capacity

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// A pool is sized for aimUtilization, which leaves room until another task answers. It
	// grows only above growUtilization; with one threshold it would flap.
	aimUtilization, growUtilization = 0.7, 0.8
	// smoothing is the time constant of the moving average of requests.
	smoothing = 6 * time.Second
	// sleepAfter is the number of idle times after which an unused pool scales to zero tasks.
	sleepAfter = 10
)

// Load counts a service's requests, in flight and waiting.
type Load struct {
	Now  float64 // at this moment
	Mean float64 // since the previous Load
}

// Pool is the input of Trend.Size beside the load.
type Pool struct {
	Policy nomad.Scaling
	Active int  // slots that it has now
	Empty  bool // it has no task
	Share  int  // the most slots that one supplier's hosts hold
	Risk   Risk

	gpuTasks int  // ready tasks with GPUs; the others pay overtime
	isPinned bool // a deployment has just kept Nomad from changing its count
}

// Size is what a pool should have.
type Size struct {
	Active  int // slots that are held
	Standby int // tasks besides them
	Count   int // of both, as the job's bounds allow

	mean   float64 // requests at once
	target uint32
	reason standbyReason
	risk   Risk
}

// standbyReason explains the number of standbys.
type standbyReason uint8

const (
	byJob           standbyReason = iota // the job asks for it
	byHostFailures                       // enough for the hosts that may fail during a refill
	bySupplierShare                      // enough to lose the largest supplier
	whileIdle                            // no users: one standby waits for the next
	whileAsleep                          // no users for long: no task at all
	byGPUs                               // no more, since they hold GPUs
)

// Trend is the recent history of a pool's load. The zero value is an empty history.
type Trend struct {
	mean  float64 // moving average of requests
	at    time.Time
	busy  time.Time  // when there last was a request
	zero  time.Time  // since when no slot is needed; zero: one is
	needs slidingMax // of the slots needed
	sizes slidingMax // of the slots that the pool had
}

// Size adds a load sample and returns the size that the pool should have. now must not go
// back.
func (t *Trend) Size(now time.Time, p *Pool, load Load) Size {
	if t.at.IsZero() { // a new trend shrinks nothing for one idle time
		t.at, t.mean = now, load.Mean
		if p.Active > 0 {
			t.busy = now
		} else if p.Empty { // it sleeps already, and no task is started before a request comes
			t.zero = now.Add(-sleepAfter * p.Policy.Idle)
		}
		t.needs.add(now, p.Active, p.Policy.Idle)
	}
	keep := math.Exp(-now.Sub(t.at).Seconds() / smoothing.Seconds())
	t.mean = t.mean*keep + load.Mean*(1-keep)
	t.at = now
	if load.Now > 0 || load.Mean > 0 {
		t.busy = now
	}

	target := float64(p.Policy.Target)
	n := tasksFor(t.mean, aimUtilization*target)
	if n > p.Active && t.mean <= growUtilization*target*float64(p.Active) {
		n = p.Active
	}
	if load.Now > float64(p.Active)*target { // saturated: don't wait for the average
		n = max(n, tasksFor(load.Now, aimUtilization*target))
	}
	if now.Sub(t.busy) < p.Policy.Idle {
		n = max(n, 1)
	} else {
		n = 0
	}
	// Grow at once. Shrink to the peak need of the last idle time, by at most half per idle
	// time.
	needed, had := t.needs.add(now, n, p.Policy.Idle), t.sizes.add(now, p.Active, p.Policy.Idle)
	if n == 0 { // the idle time has passed already
		needed = 0
	}
	size := Size{Active: max(n, min(max(needed, had/2), p.Active))}
	least, most := 0, max(p.Policy.Max-p.Policy.Standby, 1)
	if p.Policy.Min > 0 {
		least = 1
	}
	size.Active = min(max(size.Active, least), most)
	size.mean, size.target, size.risk = t.mean, p.Policy.Target, p.Risk
	size.Standby, size.reason = standbys(p, size.Active)
	t.setCount(now, p, &size)
	size.payForGPUs(p)
	return size
}

// payForGPUs gives slots to standbys with GPUs until they outnumber the slots by one at most (rule S8), since they may
// be free. It goes by the tasks that the pool has, because a paused deployment keeps its count from falling.
func (s *Size) payForGPUs(p *Pool) {
	least := min(p.gpuTasks/2, p.Policy.Max)
	if s.Count == 0 && p.gpuTasks == 1 && p.isPinned { // its time as a standby is over
		least = 1
	}
	if s.Active >= least {
		return
	}
	s.Active, s.Count = least, max(s.Count, least)
	s.Standby, s.reason = s.Count-s.Active, byGPUs
}

// tasksFor returns how many tasks the requests need at perTask requests each.
func tasksFor(requests, perTask float64) int {
	return int(math.Ceil(requests/perTask - 1e-6))
}

// slidingMax is the maximum over a window of time. It keeps samples in falling order.
type slidingMax []sample

type sample struct {
	at time.Time
	n  int
}

// add adds a sample and returns the maximum of the window.
func (p *slidingMax) add(now time.Time, n int, within time.Duration) int {
	all := *p
	for len(all) > 0 && all[len(all)-1].n <= n {
		all = all[:len(all)-1]
	}
	all = append(all, sample{now, n})
	for now.Sub(all[0].at) >= within {
		all = all[1:]
	}
	*p = all
	return all[0].n
}

// setCount fills in how many tasks Nomad should run, within the job's bounds.
func (t *Trend) setCount(now time.Time, p *Pool, size *Size) {
	size.Count = size.Active + size.Standby
	if size.Active > 0 {
		t.zero = time.Time{}
	} else {
		if t.zero.IsZero() {
			t.zero = now
		}
		size.Standby, size.Count = 1, 1 // which answers in a moment
		size.reason = whileIdle
		if now.Sub(t.zero) >= sleepAfter*p.Policy.Idle {
			size.Standby, size.Count = 0, 0
			size.reason = whileAsleep
		}
	}
	size.Count = min(max(size.Count, p.Policy.Min), p.Policy.Max)
	size.Standby = max(size.Count-size.Active, 0)
}

// standbys returns how many standbys a pool needs, and the deciding reason.
func standbys(p *Pool, active int) (n int, why standbyReason) {
	n = p.Policy.Standby
	if r := p.Risk.Standbys(active); r > n {
		n, why = r, byHostFailures
	}
	if p.Policy.Supplier && p.Share > n {
		n, why = p.Share, bySupplierShare
	}
	if p.gpuTasks > 0 && n > active+1 {
		n, why = active+1, byGPUs
	}
	return n, why
}

// Why explains the size to the customer.
func (s *Size) Why() string {
	warm := fmt.Sprintf("%d on standby: ", s.Standby)
	switch s.reason {
	case byJob:
		warm += "as the job says"
	case byHostFailures:
		warm += fmt.Sprintf("a host fails every %s, and another is ready after %s", durations.Rough(s.risk.Every), durations.Rough(s.risk.Refill))
	case bySupplierShare:
		warm += "so many are one supplier's"
	case byGPUs:
		warm += "with GPUs, at most one more than are active"
	case whileIdle:
		warm += "the next request wakes one"
	case whileAsleep:
		warm += "the next request starts one"
	}
	return fmt.Sprintf("%s at once, %d for each task: %d active; %s", amount(s.mean), s.target, s.Active, warm)
}

func amount(requests float64) string {
	if requests == 1 {
		return "1 request"
	}
	return strings.TrimSuffix(fmt.Sprintf("%.1f", requests), ".0") + " requests"
}
