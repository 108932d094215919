package check

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// stretch is a time in which the same tasks of a pool ran with slots.
type stretch struct {
	from, until time.Duration
	who         []holder
}

type holder struct {
	task  *Task
	epoch uint32
}

func (h holder) String() string {
	return fmt.Sprintf("%.8s on %s under epoch %d", h.task.Alloc, h.task.Host, h.epoch)
}

func names(who []holder) string {
	var all []string
	for _, h := range who {
		all = append(all, h.String())
	}
	return strings.Join(all, ", ")
}

// stretches divides the run at every change of a pool's running holders.
func (c *checker) stretches(pool string) (out []stretch) {
	type edge struct {
		at   time.Duration
		ends bool
		who  holder
	}
	var edges []edge
	for i := range c.Tasks {
		t := &c.Tasks[i]
		for _, s := range t.Spans {
			if t.Pool == pool && s.Epoch != 0 {
				// The added nanosecond gives a span of one beat a length.
				edges = append(edges, edge{s.First, false, holder{t, s.Epoch}}, edge{s.Last + 1, true, holder{t, s.Epoch}})
			}
		}
	}
	slices.SortFunc(edges, func(a, b edge) int { return cmp.Compare(a.at, b.at) })
	at, who := c.From, []holder{}
	for _, e := range append(edges, edge{at: c.Until, ends: true}) {
		if now := min(e.at, c.Until); now > at {
			out = append(out, stretch{at, now, slices.Clone(who)})
			at = now
		}
		if !e.ends {
			who = append(who, e.who)
		} else if i := slices.Index(who, e.who); i >= 0 {
			who = slices.Delete(who, i, i+1)
		}
	}
	return out
}

// checkHolders reports any period with too many holders, and long periods with too few.
func (c *checker) checkHolders(p Pool) {
	var few []time.Duration
	var short, over *stretch // the current periods with too few and too many holders
	for _, s := range append(c.stretches(p.Name), stretch{from: c.Until, until: c.Until, who: make([]holder, p.Active)}) {
		if len(s.who) < p.Active && short == nil {
			short = &stretch{from: s.from}
		} else if len(s.who) >= p.Active && short != nil {
			few = append(few, s.from-short.from)
			if calm := max(short.from, c.faultEnd(s.from, anyFault)); s.from-calm > lostMax {
				c.report(Lost, short.from, "%s: fewer than %d ran for %v, of which %v after the last fault had ended",
					p.Name, p.Active, round(s.from-short.from), round(s.from-calm))
			}
			short = nil
		}
		switch {
		case len(s.who) <= p.Active:
			over = nil
			continue
		case p.Strict && over == nil:
			c.report(TwoHolders, s.from, "%s: for %v there ran %s", p.Name, round(s.until-s.from), names(s.who))
		}
		c.res.Surplus[p.Name] += ms(s.until - s.from)
		if over == nil {
			over = &stretch{from: s.from}
		}
		if !p.Strict {
			c.checkSurplus(p, over, &s)
		}
	}
	c.res.Gaps[p.Name] = gapsOf(few)
}

// checkSurplus reports a surplus of holders that began with over and still lasts in s, unless a fault
// excuses it.
func (c *checker) checkSurplus(p Pool, over, s *stretch) {
	// A task whose host is cut off or hangs can't know that it has lost its slot.
	excused := max(over.from, c.faultEnd(s.until, func(f *Fault) bool {
		return f.Server != "" || slices.ContainsFunc(s.who, func(h holder) bool { return h.task.Host == f.Host })
	}))
	if over.until != 0 || s.until <= excused+surplusMax {
		return
	}
	over.until = s.until // marks it as reported
	c.report(TooMany, over.from, "%s: more than %d ran for %v, until %v after their hosts' last fault: %s",
		p.Name, p.Active, round(s.until-over.from), round(s.until-excused), names(s.who))
}

func gapsOf(all []time.Duration) Gaps {
	if len(all) == 0 {
		return Gaps{}
	}
	slices.Sort(all)
	at := func(share float64) float64 { return ms(all[min(int(share*float64(len(all))), len(all)-1)]) }
	return Gaps{N: len(all), P50: at(0.5), P99: at(0.99), Max: ms(all[len(all)-1])}
}

func round(d time.Duration) time.Duration { return d.Round(10 * time.Microsecond) }
