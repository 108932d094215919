package capacity

import (
	"fmt"
	"math"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/nomad"
)

const (
	// aim is the share of its target that a task should have to do, so that there is room
	// until another one answers. A pool grows once its tasks have more than tight to do: at
	// one limit it would go up and down with each user.
	aim, tight = 0.7, 0.8
	// smooth is over how long requests are averaged: those in flight at one moment are too
	// many or too few by chance.
	smooth = 6 * time.Second
	// sleepAfter is after how many idle times a pool that stands by altogether has no tasks
	// at all any more.
	sleepAfter = 10
)

// Load is what a pool's service has to do: requests in flight and waiting.
type Load struct {
	Now  float64 // at this moment
	Mean float64 // since the last one
}

// Pool is what there is to know of a pool besides.
type Pool struct {
	Policy nomad.Scaling
	Active int  // slots that it has now
	Empty  bool // it has no task
	Share  int  // the most slots that one supplier's hosts hold
	Risk   Risk
}

// Size is what a pool should have.
type Size struct {
	Active  int // slots that are held
	Standby int // tasks besides them
	Count   int // of both, as the job's bounds allow

	mean   float64 // requests at once
	target uint32
	warm   warmth
	risk   Risk
}

// warmth is why so many tasks stand by.
type warmth uint8

const (
	asAsked   warmth = iota // by the job
	forHosts                // that fail meanwhile
	forOthers               // that a supplier takes along
	oneWaits                // nobody is there, who comes finds one
	noneWaits               // nobody is there, for long
)

// Trend is what a pool's service had to do lately. The zero value knows nothing.
type Trend struct {
	mean  float64 // over smooth
	at    time.Time
	busy  time.Time // when there was something to do last
	zero  time.Time // since when no slot is needed; zero: one is
	needs peak      // tasks that had enough to do
	sizes peak      // that the pool had
}

// Size judges at a moment that isn't before the last one's.
func (t *Trend) Size(now time.Time, p *Pool, load Load) Size {
	if t.at.IsZero() { // nothing falls before it was watched for a while
		t.at, t.mean = now, load.Mean
		if p.Active > 0 {
			t.busy = now
		} else if p.Empty { // it sleeps already, and no task is started before a request comes
			t.zero = now.Add(-sleepAfter * p.Policy.Idle)
		}
		t.needs.add(now, p.Active, p.Policy.Idle)
	}
	keep := math.Exp(-now.Sub(t.at).Seconds() / smooth.Seconds())
	t.mean = t.mean*keep + load.Mean*(1-keep)
	t.at = now
	if load.Now > 0 || load.Mean > 0 {
		t.busy = now
	}

	target := float64(p.Policy.Target)
	n := tasks(t.mean, aim*target)
	if n > p.Active && t.mean <= tight*target*float64(p.Active) {
		n = p.Active
	}
	if load.Now > float64(p.Active)*target { // they have their hands full
		n = max(n, tasks(load.Now, aim*target))
	}
	if now.Sub(t.busy) < p.Policy.Idle {
		n = max(n, 1)
	} else {
		n = 0
	}
	// It grows at once, and falls to what the idle time needed, by no more than half in each.
	needed, had := t.needs.add(now, n, p.Policy.Idle), t.sizes.add(now, p.Active, p.Policy.Idle)
	size := Size{Active: max(n, min(max(needed, had/2), p.Active))}
	least, most := 0, max(p.Policy.Max-p.Policy.Standby, 1)
	if p.Policy.Min > 0 {
		least = 1
	}
	size.Active = min(max(size.Active, least), most)
	size.mean, size.target, size.risk = t.mean, p.Policy.Target, p.Risk
	size.Standby, size.warm = standbys(p, size.Active)
	t.count(now, p, &size)
	return size
}

// tasks is how many it takes for so many requests, each of which does some.
func tasks(requests, each float64) int {
	return int(math.Ceil(requests/each - 1e-6))
}

// peak is the greatest of the numbers of some time, each with when it was there last. They
// fall from the first to the last.
type peak []number

type number struct {
	at time.Time
	n  int
}

// add notes one more number, and returns the greatest within a time.
func (p *peak) add(now time.Time, n int, within time.Duration) int {
	all := *p
	for len(all) > 0 && all[len(all)-1].n <= n {
		all = all[:len(all)-1]
	}
	all = append(all, number{now, n})
	for now.Sub(all[0].at) >= within {
		all = all[1:]
	}
	*p = all
	return all[0].n
}

// count is how many tasks Nomad is to run.
func (t *Trend) count(now time.Time, p *Pool, size *Size) {
	size.Count = size.Active + size.Standby
	if size.Active > 0 {
		t.zero = time.Time{}
	} else {
		if t.zero.IsZero() {
			t.zero = now
		}
		size.Standby, size.Count = 1, 1 // which answers in a moment
		size.warm = oneWaits
		if now.Sub(t.zero) >= sleepAfter*p.Policy.Idle {
			size.Standby, size.Count = 0, 0
			size.warm = noneWaits
		}
	}
	size.Count = min(max(size.Count, p.Policy.Min), p.Policy.Max)
	size.Standby = max(size.Count-size.Active, 0)
}

// standbys is how many tasks stand by, and why not fewer.
func standbys(p *Pool, active int) (n int, why warmth) {
	n = p.Policy.Standby
	if r := p.Risk.Standbys(active); r > n {
		n, why = r, forHosts
	}
	if p.Policy.Supplier && p.Share > n {
		n, why = p.Share, forOthers
	}
	return n, why
}

// Why says it in plain words.
func (s *Size) Why() string {
	warm := fmt.Sprintf("%d on standby: ", s.Standby)
	switch s.warm {
	case asAsked:
		warm += "as the job says"
	case forHosts:
		warm += fmt.Sprintf("a host fails every %s, and another is ready after %s", round(s.risk.Every), round(s.risk.Refill))
	case forOthers:
		warm += "so many are one supplier's"
	case oneWaits:
		warm += "the next request wakes one"
	case noneWaits:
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

// round makes a time as short as people say it.
func round(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%.0f days", d.Hours()/24)
	case d >= 2*time.Hour:
		return fmt.Sprintf("%.0f hours", d.Hours())
	case d >= 2*time.Minute:
		return fmt.Sprintf("%.0f minutes", d.Minutes())
	}
	return fmt.Sprintf("%.0f seconds", d.Seconds())
}
