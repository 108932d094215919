package node

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// clock makes the leader's time stamps. Ledger time never goes back, so a wall
// clock that is wrong for an instant would date the ledger ahead for good and end
// what waits for weeks (rule F5). And usage is paid only as far as ledger time has
// passed (rule U6), so it must not stand still when the machine's clock is set
// back, here or on the leader before. So a stamp is the highest one known plus the
// monotonic time since it became known; the wall clock is followed where it is a
// little ahead of that, as clocks drift, and further only where it is believed
// (see believed). It is safe for concurrent use.
type clock struct {
	wall    func() time.Time
	others  func() (majority time.Time, others bool) // see Peers.Clock
	trusted bool                                     // an operator's word that this machine's clock is right
	log     *slog.Logger

	mu     sync.Mutex
	known  ledger.Time // the highest stamp known
	at     time.Time   // when it became known, with its monotonic reading
	synced bool        // known and at are set
	told   ledger.Time // what the wall clock said when it was believed last, or at the start
	toldAt time.Time
	jumped time.Time // since when the wall clock has not been believed; zero: it is
}

const (
	// driftMax is how far ahead the wall clock may be without a question.
	driftMax = time.Second
	// offMax is for how long a lone server may have been off: its clock is all that
	// knows, and is believed as it was at the start. From then on an operator has to
	// say that it is right.
	offMax = 30 * 24 * time.Hour
	// A lone server's clock that jumps while it runs is believed once it has stayed
	// so for a hundredth of the jump, and a minute at least: as after the machine was
	// suspended, or put right by its time service.
	jumpShare = 100
	jumpMin   = time.Minute
)

// start takes note of the wall clock as the server starts.
func (c *clock) start(now time.Time) {
	c.told, c.toldAt = ledger.Time(c.wall().UnixMilli()), now
}

// learn takes note of ledger time as it was just applied, here or on another
// leader: whoever leads next goes on from there.
func (c *clock) learn(now time.Time, applied ledger.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.synced || applied > c.known {
		c.known, c.at, c.synced = applied, now, true
	}
}

// stamp returns the time stamp of the moment now, given the ledger's own time.
func (c *clock) stamp(now time.Time, applied ledger.Time) ledger.Time {
	c.learn(now, applied)
	c.mu.Lock()
	defer c.mu.Unlock()
	next := c.next(now)
	wall := ledger.Time(c.wall().UnixMilli())
	// Anchored anew only where the wall clock is ahead: adding up whole
	// milliseconds would lose their fractions.
	if wall = c.believed(now, next, wall); wall > next {
		c.known, c.at, next = wall, now, wall
	}
	return next
}

// next is what time it is if the wall clock says nothing new.
func (c *clock) next(now time.Time) ledger.Time {
	return c.known + ledger.Time(now.Sub(c.at).Milliseconds())
}

// believed is how far the wall clock is followed; c.mu is held.
func (c *clock) believed(now time.Time, next, wall ledger.Time) ledger.Time {
	ahead := time.Duration(wall-next) * time.Millisecond
	steady := c.isSteady(now, wall)
	if ahead > driftMax && !c.trusted {
		majority, others := c.others()
		switch {
		case others && !majority.IsZero():
			if most := ledger.Time(majority.Add(driftMax).UnixMilli()); most < wall {
				c.doubt(now, ahead)
				return most
			}
		case c.known == 0: // a new ledger
		case steady && ahead <= offMax: // it did not jump: the ledger was learned late, or nobody was there
		default:
			if c.doubt(now, ahead); now.Sub(c.jumped) < max(jumpMin, ahead/jumpShare) {
				return next
			}
		}
		c.told, c.toldAt = wall, now
	} else if steady && wall > c.told {
		c.told, c.toldAt = wall, now
	}
	c.jumped = time.Time{}
	return wall
}

// isSteady says that the wall clock has not jumped ahead since it was last believed.
func (c *clock) isSteady(now time.Time, wall ledger.Time) bool {
	return wall-c.told <= ledger.Time((now.Sub(c.toldAt) + driftMax).Milliseconds())
}

// doubt says once that the wall clock is not followed.
func (c *clock) doubt(now time.Time, ahead time.Duration) {
	if c.jumped.IsZero() {
		c.jumped = now
		c.log.LogAttrs(context.Background(), slog.LevelError,
			"this machine's clock is ahead of the ledger's time and no other clock confirms it: put it right, or set trust_clock if it is",
			slog.Duration("ahead", ahead))
	}
}

// ahead is how far the wall clock is ahead of ledger time, negative: behind. It
// leaves out what the next stamp would catch up with: a restarted server knows only
// the time of the last entry, and the idle time since then is no fault of its clock.
func (c *clock) ahead(now time.Time) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.synced || c.known == 0 {
		return 0
	}
	wall := ledger.Time(c.wall().UnixMilli())
	ahead := time.Duration(wall-c.next(now)) * time.Millisecond
	if ahead <= driftMax {
		return ahead
	}
	if majority, others := c.others(); others && !majority.IsZero() {
		return min(ahead, max(0, time.UnixMilli(int64(wall)).Sub(majority)))
	}
	if c.trusted || c.isSteady(now, wall) && ahead <= offMax {
		return 0
	}
	return ahead
}
