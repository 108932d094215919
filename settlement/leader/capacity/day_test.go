package capacity

import (
	"flag"
	"math"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/nomad"
)

var dayPools = flag.Int("pools", 60, "pools whose day is simulated")

// A day of many services, whose users come and go with the hour, in bursts, and at random.
// Hosts fail as often as they do at home, and four times all of one supplier's at once.
func TestADay(t *testing.T) {
	const (
		suppliers = 20
		cuts      = 4
		step      = 5 * time.Second
		steps     = int(24 * time.Hour / step)
	)
	cut := map[int]int{} // step → supplier without power
	r := rand.New(rand.NewPCG(1, 2))
	for range cuts {
		cut[r.IntN(steps)] = r.IntN(suppliers)
	}
	var mu sync.Mutex
	var wg sync.WaitGroup
	sum := map[bool]*day{false: {}, true: {}} // by whether a supplier's loss is survived
	work := make(chan int)
	for range 4 {
		wg.Go(func() {
			for seed := range work {
				wide := seed%2 == 0
				d := newService(uint64(seed), wide, suppliers).run(step, steps, cut)
				mu.Lock()
				sum[wide].add(&d)
				mu.Unlock()
			}
		})
	}
	for i := range *dayPools {
		work <- i
	}
	close(work)
	wg.Wait()
	for wide, d := range sum {
		up, enough := 1-d.down/d.asked, 1-d.short/d.asked
		t.Logf("survives a supplier: %-5v someone answers %.5f %% of the time, enough do %.3f %%; %.2f times the ideal's task-hours, with standbys %.2f times; %.0f changes of size a day",
			wide, 100*up, 100*enough, d.active/d.ideal, d.all/d.ideal, d.changes/d.pools)
		// What is lost is lost with a supplier, or to several hosts at once.
		if least := map[bool]float64{false: 0.9995, true: 0.99999}[wide]; up < least {
			t.Errorf("someone answered %.5f of the time, want %.5f", up, least)
		}
		if enough < 0.99 || d.all > 2.5*d.ideal || d.changes > 300*d.pools {
			t.Errorf("got %+v", d)
		}
	}
}

// day is what one service, or many, had: in seconds, but for changes and pools.
type day struct {
	asked, down, short float64 // with users; of that, without any task, and with too few
	ideal, active, all float64 // tasks: had they followed at once and none failed; that had slots; with standbys
	changes, pools     float64
}

func (d *day) add(o *day) {
	d.asked, d.down, d.short = d.asked+o.asked, d.down+o.down, d.short+o.short
	d.ideal, d.active, d.all = d.ideal+o.ideal, d.active+o.active, d.all+o.all
	d.changes, d.pools = d.changes+o.changes, d.pools+1
}

// service is one with its users and its tasks.
type service struct {
	rnd       *rand.Rand
	policy    nomad.Scaling
	suppliers int
	peak      float64 // requests at once
	hour      float64 // of the peak
	burst     float64 // how many times as many come now
	tasks     []simTask
}

type simTask struct {
	supplier int
	ready    time.Time
}

func newService(seed uint64, wide bool, suppliers int) *service {
	r := rand.New(rand.NewPCG(seed, 0))
	return &service{rnd: r, suppliers: suppliers, peak: math.Exp(r.Float64() * 5), hour: 24 * r.Float64(), burst: 1,
		policy: nomad.Scaling{Min: 2, Max: 5000, Target: uint32(1 + r.IntN(16)), Idle: time.Minute, Standby: 1, Supplier: wide}}
}

// asks is how many requests there are at a moment.
func (s *service) asks(hours float64) float64 {
	if s.rnd.IntN(2000) == 0 {
		s.burst = 1 + 4*s.rnd.Float64()
	} else {
		s.burst = 1 + (s.burst-1)*0.98
	}
	wave := math.Max(math.Cos((hours-s.hour)*math.Pi/12)+0.2, 0) / 1.2
	mean := s.peak * wave * s.burst
	return math.Max(math.Round(mean+s.rnd.NormFloat64()*math.Sqrt(mean)), 0)
}

func (s *service) run(step time.Duration, steps int, cut map[int]int) (d day) {
	const every = 24 * time.Hour // a host at home
	now := time.Unix(1_800_000_000, 0)
	trend, active, held := Trend{}, 1, make([]int, s.suppliers)
	for range 2 {
		s.tasks = append(s.tasks, simTask{supplier: s.place()})
	}
	for i := range steps {
		now = now.Add(step)
		dark, out := cut[i]
		if out {
			s.tasks = slices.DeleteFunc(s.tasks, func(k simTask) bool { return k.supplier == dark })
		}
		if n := len(s.tasks); n > 0 && s.rnd.Float64() < float64(n)*step.Seconds()/every.Seconds() {
			lost := s.rnd.IntN(n)
			s.tasks = slices.Delete(s.tasks, lost, lost+1)
		}
		ready := 0
		clear(held)
		share := 0
		for _, k := range s.tasks {
			if !k.ready.After(now) {
				if ready++; ready <= active {
					held[k.supplier]++
					share = max(share, held[k.supplier])
				}
			}
		}
		asks := s.asks(now.Sub(time.Unix(1_800_000_000, 0)).Hours())
		size := trend.Size(now, &Pool{Policy: s.policy, Active: active, Share: share, Risk: Risk{Every: every, Refill: 2 * time.Minute}}, Load{asks, asks})
		if size.Active != active {
			d.changes++
		}
		active = size.Active
		for len(s.tasks) < size.Count {
			s.tasks = append(s.tasks, simTask{s.place(), now.Add(20*time.Second + time.Duration(s.rnd.ExpFloat64()*float64(15*time.Second)))})
		}
		s.tasks = s.tasks[:size.Count]

		answer := min(ready, active)
		target := float64(s.policy.Target)
		if asks > 0 {
			d.asked += step.Seconds()
			if answer == 0 {
				d.down += step.Seconds()
			}
			if float64(answer)*target < asks {
				d.short += step.Seconds()
			}
		}
		d.ideal += math.Ceil(asks/target) * step.Seconds()
		d.active += float64(active) * step.Seconds()
		d.all += float64(size.Count) * step.Seconds()
	}
	return d
}

// place is the supplier of the next task: few are large and many small. A job that is to
// survive one spreads its tasks.
func (s *service) place() int {
	pick := func() int { return int(float64(s.suppliers) * s.rnd.Float64() * s.rnd.Float64()) }
	has := func(supplier int) (n int) {
		for _, k := range s.tasks {
			if k.supplier == supplier {
				n++
			}
		}
		return n
	}
	best := pick()
	for range 4 {
		if other := pick(); s.policy.Supplier && has(other) < has(best) {
			best = other
		}
	}
	return best
}
