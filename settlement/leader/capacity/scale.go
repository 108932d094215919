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
	// checkEvery is how often a group's count is read from Nomad when nothing suggests a
	// change.
	checkEvery = time.Minute
	// debounce is how long a new count must hold before it goes to Nomad. A burst grows for a
	// moment, and Nomad accepts the next count only once the new tasks are healthy.
	debounce = 200 * time.Millisecond
	// refusedPause is how long Nomad is left alone after it has refused.
	refusedPause = time.Minute
)

// countState follows the count of a pool's group in Nomad.
type countState struct {
	busy    bool
	due     time.Time
	group   *nomad.Group // as last read from Nomad
	lastSet int          // the count that this server last set; 0: none
	fewer   int          // how many tasks Nomad will stop once they hold no slot
	members int          // at the last reconciliation
	want    int

	pinnedAt time.Time // when a deployment last kept Nomad from changing the count
}

// toBeStopped returns the members that Nomad will stop when the count is lowered.
func (s *countState) toBeStopped(members []member) map[ledger.LeaseID]bool {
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

// applyCount starts a call that sets the group's count in Nomad, if one is due; mu is held.
func (c *Controller) applyCount(ctx context.Context, p *pool, s *services.Service, members []member, now time.Time) {
	k := &p.scale
	switch {
	case p.size.Count != k.want && len(members) > 0:
		k.due = now.Add(debounce)
		time.AfterFunc(debounce, func() {
			select {
			case c.debounced <- s.Pool:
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
		held[m.alloc] = m.holds
		if m.holds {
			holders++
		}
	}
	if want < len(members) && holders > p.size.Active {
		return // they stand by first
	}
	if lack := c.scaleUpObstacle(members); want > len(members) && lack != "" {
		if p.scaleError != lack {
			p.scaleError = lack
			c.inFlight.Go(func() {
				_ = c.d.Jobs.Scale(ctx, s.Namespace, s.Job, s.Group, nil, 0, fmt.Sprintf("not scaled to %d: %s", want, lack))
			})
		}
		k.due = now.Add(interval)
		return
	}
	k.busy = true
	k.due = now.Add(checkEvery) // set before the call, so that a change during the call isn't postponed
	why, given := p.size.Why(), k.lastSet
	c.inFlight.Go(func() {
		// Nomad is called without mu, which all pools share. One slow call would otherwise keep every pool from following
		// its users.
		allowed := c.withinQuota(ctx, s, len(members), want)
		g, fewer, err := c.setCount(ctx, s, allowed, given, held, why)
		c.mu.Lock()
		defer c.mu.Unlock()
		k.busy, k.group, k.fewer = false, g, fewer
		p.scaleError = ""
		if errors.Is(err, nomad.ErrBusy) {
			k.pinnedAt = now
		}
		switch {
		case errors.Is(err, nomad.ErrMayNotScale):
			k.due, p.scaleError = time.Now().Add(refusedPause), err.Error()
			if !c.refusalLogged {
				c.refusalLogged = true
				c.log.LogAttrs(ctx, slog.LevelWarn, "pools can't grow beyond the tasks that they have", slog.Any("error", err))
			}
		case err != nil:
			k.due, p.scaleError = time.Now().Add(interval), err.Error()
		case fewer > 0:
			k.due = time.Now().Add(interval)
		case allowed < want:
			k.lastSet, k.due, p.scaleError = allowed, time.Now().Add(interval), fmt.Sprintf("its customer's quota leaves room for %d tasks", allowed)
		case g != nil:
			k.lastSet = want
		}
	})
}

// withinQuota returns how far a pool may grow. It never shrinks one.
func (c *Controller) withinQuota(ctx context.Context, s *services.Service, has, want int) int {
	if want <= has || c.d.MostOf == nil {
		return want
	}
	most, err := c.d.MostOf(ctx, nomad.JobID{Namespace: s.Namespace, ID: s.Job}, want)
	if err != nil { // Nomad doesn't answer, which setCount reports
		return max(has, 1)
	}
	return max(has, most)
}

// scaleUpObstacle returns why the ledger would refuse one more lease, such as a spent
// budget, or "". A lack of hosts is for Nomad to report.
func (c *Controller) scaleUpObstacle(members []member) (why string) {
	if len(members) > 0 {
		_ = c.d.Node.ReadHere(func(l *ledger.Ledger) { why = l.Lacks(members[len(members)-1].lease) })
	}
	return why
}

// setCount sets a group's count in Nomad. While a task that would be stopped holds a slot,
// it changes nothing and returns how many tasks are to go.
func (c *Controller) setCount(ctx context.Context, s *services.Service, want, given int, held map[string]bool, why string) (g *nomad.Group, fewer int, err error) {
	g, err = c.d.Jobs.Group(ctx, s.Namespace, s.Job, s.Group)
	if err != nil || g == nil || g.Count == want {
		return g, 0, err
	}
	fewer = g.Count - want
	// Nomad chooses the allocations to stop, and knows nothing of slots. Lowering the count now would stop a task that
	// serves users, even if a standby could have gone instead.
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
