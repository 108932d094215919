package capacity

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/nomad"
	"github.com/joulecloud/joule/settlement/services"
)

const (
	// checkEvery is how often it is looked whether a group still has the count that it was
	// given, if nothing hints at another one before.
	checkEvery = time.Minute
	// settle is how long a new count must be the right one. Nomad scales a job again only once
	// the tasks that it started are healthy, and a burst grows for a moment.
	settle = 200 * time.Millisecond
	// refusedPause is how long Nomad is left alone after it has refused.
	refusedPause = time.Minute
)

// scale is what is going on with a group's count.
type scale struct {
	busy    bool
	due     time.Time
	group   *nomad.Group // as it was looked up last
	given   int          // the count that it was given last; -1: none
	fewer   int          // how many tasks Nomad is to end once they hold no slot
	members int          // as of the last look
	want    int
}

// doomed are the members that Nomad ends first.
func (s *scale) doomed(members []member) map[ledger.LeaseID]bool {
	if s.fewer <= 0 || s.group == nil {
		return nil
	}
	ending, out := s.group.Ending(s.fewer), map[ledger.LeaseID]bool{}
	for _, m := range members {
		if slices.Contains(ending, m.alloc) {
			out[m.lease] = true
		}
	}
	return out
}

// count has Nomad run as many tasks as the pool needs; mu is held.
func (c *Controller) count(ctx context.Context, p *pool, s *services.Service, members []member, now time.Time) {
	k := &p.scale
	switch {
	case p.size.Count != k.want && len(members) > 0:
		k.due = now.Add(settle)
		time.AfterFunc(settle, func() {
			select {
			case c.settled <- s.Pool:
			default: // all are looked at every second
			}
		})
	case len(members) != k.members, p.size.Count != k.want:
		k.due = now
	}
	k.members, k.want = len(members), p.size.Count
	if k.busy || now.Before(k.due) {
		return
	}
	if k.fewer > 0 && p.extra > 0 {
		return // others take over first
	}
	want, held, holders := p.size.Count, map[string]bool{}, 0
	for _, m := range members {
		if held[m.alloc] = m.holds; m.holds {
			holders++
		}
	}
	if want < len(members) && holders > p.size.Active {
		return // they stand by first
	}
	if lack := c.lacks(members); want > len(members) && lack != "" {
		if p.trouble != lack {
			p.trouble = lack
			c.doing.Go(func() {
				_ = c.d.Jobs.Scale(ctx, s.Namespace, s.Job, s.Group, nil, 0, fmt.Sprintf("not scaled to %d: %s", want, lack))
			})
		}
		k.due = now.Add(every)
		return
	}
	k.busy = true
	why, given := p.size.Why(), k.given
	c.doing.Go(func() {
		g, fewer, err := c.scale(ctx, s, want, given, held, why)
		c.mu.Lock()
		defer c.mu.Unlock()
		k.busy, k.group, k.fewer = false, g, fewer
		k.due = time.Now().Add(checkEvery)
		p.trouble = ""
		switch {
		case errors.Is(err, nomad.ErrMayNotScale):
			k.due, p.trouble = time.Now().Add(refusedPause), err.Error()
			if !c.refused {
				c.refused = true
				c.log.LogAttrs(ctx, slog.LevelWarn, "pools can't grow beyond the tasks that they have", slog.Any("error", err))
			}
		case err != nil:
			k.due, p.trouble = time.Now().Add(every), err.Error()
		case fewer > 0:
			k.due = time.Now().Add(every)
		case g != nil:
			k.given = want
		}
	})
}

// lacks says what is missing for one more task; "": nothing that the ledger knows of. Where
// no host has room, Nomad says so of the job.
func (c *Controller) lacks(members []member) (why string) {
	if len(members) > 0 {
		_ = c.d.Node.ReadHere(func(l *ledger.Ledger) { why = l.Lacks(members[len(members)-1].lease) })
	}
	return why
}

// scale gives a group its count. It isn't lowered as long as one of those that would end
// holds a slot: fewer says how many they are.
func (c *Controller) scale(ctx context.Context, s *services.Service, want, given int, held map[string]bool, why string) (g *nomad.Group, fewer int, err error) {
	g, err = c.d.Jobs.Group(ctx, s.Namespace, s.Job, s.Group)
	if err != nil || g == nil || g.Count == want {
		return g, 0, err
	}
	fewer = g.Count - want
	if slices.ContainsFunc(g.Ending(fewer), func(alloc string) bool { return held[alloc] }) {
		return g, fewer, nil
	}
	if given > 0 && g.Count != given {
		why = fmt.Sprintf("the count was set to %d (nomad job run -preserve-counts leaves it): %s", g.Count, why)
	}
	if err := c.d.Jobs.Scale(ctx, s.Namespace, s.Job, s.Group, &want, g.Index, why); err != nil {
		return g, max(fewer, 0), err
	}
	c.log.LogAttrs(ctx, slog.LevelInfo, "a pool has another count", slog.String("job", s.Job), slog.String("group", s.Group),
		slog.Int("from", g.Count), slog.Int("to", want), slog.String("why", why))
	return g, 0, nil
}
