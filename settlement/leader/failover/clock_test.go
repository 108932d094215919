package failover_test

import (
	"cmp"
	"container/heap"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/joulecloud/joule/internal/testseed"
)

// A seed must give the same run every time. Virtual time doesn't see to that: goroutines that wake
// in the same instant run in any order. So
//
//   - no two goroutines share a source of random numbers (dice);
//   - each goroutine with timers has a phase, a nanosecond within the microsecond that is its own;
//   - the network does one thing at a time, and only while all other goroutines wait (queue).

// The phases. Tests and the network have phase 0. Each server has the last three, plus ten times its number.
const (
	phaseFaults = 1 + iota
	phaseLeader
	phaseController
	phaseFollower
)

func currentPhase() int { return time.Now().Nanosecond() % 1000 }

func awaitPhase(phase int) { time.Sleep(time.Duration((phase - currentPhase() + 1000) % 1000)) }

// dice returns random numbers that depend only on the seed, the time and what they are for.
func (w *world) dice(purpose ...int) *rand.Rand {
	key := w.seed
	for _, n := range purpose {
		key = rand.NewPCG(key, uint64(n)).Uint64()
	}
	return rand.New(rand.NewPCG(key, uint64(time.Since(w.began))))
}

func TestASeedGivesOneRun(t *testing.T) {
	story := func() (lines []string) {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, testseed.Get(t), 6, 3)
			defer w.close()
			held, _ := w.run(time.Minute, true)
			lines = append(lines, fmt.Sprint(held))
			w.mu.Lock()
			defer w.mu.Unlock()
			for _, e := range w.log {
				lines = append(lines, fmt.Sprintf("%d %T %+v\n", e.at, e.env.Command, e.env.Command))
			}
		})
		return lines
	}
	if first, second := story(), story(); !slices.Equal(first, second) {
		t.Errorf("first run:\n%s\nsecond run:\n%s", first, second)
	}
}

// queue has what happens on the network, in order: a goroutine and its timers for each
// message would take most of the simulation's time.
type queue struct {
	mu    sync.Mutex
	all   events
	count int
	woken chan struct{} // something comes before what was next
}

type event struct {
	at           time.Time
	host, number int // order the events of one instant
	do           func()
}

type events []event

func (q events) Len() int { return len(q) }
func (q events) Less(i, j int) bool {
	return cmp.Or(q[i].at.Compare(q[j].at), cmp.Compare(q[i].host, q[j].host), cmp.Compare(q[i].number, q[j].number)) < 0
}
func (q events) Swap(i, j int) { q[i], q[j] = q[j], q[i] }
func (q *events) Push(e any)   { *q = append(*q, e.(event)) }
func (q *events) Pop() any {
	last := len(*q) - 1
	e := (*q)[last]
	(*q)[last] = event{}
	*q = (*q)[:last]
	return e
}

// grain is as exactly as the network keeps time: what happens in one grain costs one step
// of the clock.
const grain = 200 * time.Microsecond

// after has something happen to a host after a while.
func (q *queue) after(d time.Duration, host int, do func()) {
	at := time.Now().Add(d + grain - 1).Truncate(grain)
	q.mu.Lock()
	q.count++
	heap.Push(&q.all, event{at, host, q.count, do})
	first := q.all[0].at.Equal(at)
	q.mu.Unlock()
	if first {
		select {
		case q.woken <- struct{}{}:
		default:
		}
	}
}

// run has everything happen until done.
func (q *queue) run(done <-chan struct{}) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		synctest.Wait()
		select {
		case <-done:
			return
		default:
		}
		q.mu.Lock()
		wait := time.Hour
		if len(q.all) > 0 {
			wait = time.Until(q.all[0].at)
		}
		if wait <= 0 {
			e := heap.Pop(&q.all).(event)
			q.mu.Unlock()
			e.do()
			continue
		}
		q.mu.Unlock()
		timer.Reset(wait)
		select {
		case <-timer.C:
		case <-q.woken:
		case <-done:
			return
		}
	}
}
