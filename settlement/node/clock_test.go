package node

import (
	"log/slog"
	"testing"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

var t0 = time.UnixMilli(1_000_000)

// setWall sets the wall clock.
func (c *clock) setWall(ms int64) { c.wall = func() time.Time { return time.UnixMilli(ms) } }

// A wall clock that lags behind what the ledger has does not hold its time up.
func TestClockGoesOnFromTheLeaderBefore(t *testing.T) {
	c := judged(0, false)
	c.known, c.synced = 0, false
	c.setWall(1_000_000)
	const ahead = ledger.Time(4_600_000) // an hour ahead of our wall clock
	if got := c.stamp(t0, ahead); got != ahead {
		t.Fatalf("got %d, want %d", got, ahead)
	}
	for _, passed := range []time.Duration{300 * time.Microsecond, time.Second, time.Second + 700*time.Microsecond, 10 * time.Second} {
		want := ahead + ledger.Time(passed.Milliseconds())
		if got := c.stamp(t0.Add(passed), ahead); got != want {
			t.Errorf("after %s: got %d, want %d", passed, got, want)
		}
	}
}

// The time in which nobody led counts: it began when the last stamp was applied.
func TestClockCountsTheTimeWithoutALeader(t *testing.T) {
	c := judged(0, false)
	c.known, c.synced = 0, false
	c.setWall(1_000_000)
	c.learn(t0, 4_600_000)
	if got, want := c.stamp(t0.Add(8*time.Second), 4_600_000), ledger.Time(4_608_000); got != want {
		t.Errorf("got %d, want %d", got, want)
	}
}

// A clock that is set back while its server leads changes nothing.
func TestClockSetBackWhileLeading(t *testing.T) {
	c := judged(0, false)
	c.known, c.synced = 0, false
	c.setWall(10_000_000)
	c.stamp(t0, 0)
	c.setWall(10_000_000 - 3_600_000)
	if got, want := c.stamp(t0.Add(time.Second), 10_000_000), ledger.Time(10_001_000); got != want {
		t.Errorf("got %d, want %d", got, want)
	}
}

// judged is a clock whose ledger has time already, among servers whose clocks say
// majority (0: unknown).
func judged(majority int64, others bool) *clock {
	c := &clock{log: slog.New(slog.DiscardHandler), others: func() (time.Time, bool) {
		if majority == 0 {
			return time.Time{}, others
		}
		return time.UnixMilli(majority), others
	}}
	c.setWall(1_000_000)
	c.start(t0)
	c.stamp(t0, 1_000_000)
	return c
}

// A clock that drifts ahead is followed, one that jumps only as far as a majority
// of the servers' clocks goes along.
func TestClockThatJumps(t *testing.T) {
	const year = 365 * 24 * 3_600_000
	for _, tt := range []struct {
		name     string
		wall     int64
		majority int64
		others   bool
		want     ledger.Time
	}{
		{"drifts", 1_001_000, 0, true, 1_001_000},
		{"alone", year, 0, false, 1_000_000},
		{"others unknown", year, 0, true, 1_000_000},
		{"others disagree", year, 1_000_000, true, 1_001_000},
		{"others agree", year, year, true, year},
		{"others are less far", year, 5_000_000, true, 5_001_000},
	} {
		c := judged(tt.majority, tt.others)
		c.setWall(tt.wall)
		if got := c.stamp(t0, 1_000_000); got != tt.want {
			t.Errorf("%s: got %d, want %d", tt.name, got, tt.want)
		}
		c.setWall(1_000_000)
		if got := c.stamp(t0.Add(time.Minute), 1_000_000); got != tt.want+60_000 {
			t.Errorf("%s, put right: got %d, want %d", tt.name, got, tt.want+60_000)
		}
	}
}

// A lone server believes its clock in the end, the later the further it jumped;
// and at once after it was off for days, or by an operator's word.
func TestLoneClockIsBelievedInTheEnd(t *testing.T) {
	const hour, day = 3_600_000, 24 * 3_600_000
	for _, tt := range []struct {
		name    string
		ahead   int64
		after   time.Duration
		trusted bool
		want    bool
	}{
		{"an hour, at once", hour, 0, false, false},
		{"an hour, after a minute", hour, time.Minute, false, true},
		{"a hundred days, after a minute", 100 * day, time.Minute, false, false},
		{"a hundred days, after a day", 100 * day, 24 * time.Hour, false, true},
		{"a hundred days, trusted", 100 * day, 0, true, true},
	} {
		c := judged(0, false)
		c.trusted = tt.trusted
		c.setWall(1_000_000 + tt.ahead)
		c.stamp(t0, 1_000_000)
		want := ledger.Time(1_000_000 + tt.after.Milliseconds())
		if tt.want {
			want = ledger.Time(1_000_000 + tt.ahead)
		}
		if got := c.stamp(t0.Add(tt.after), 1_000_000); got != want {
			t.Errorf("%s: got %d, want %d", tt.name, got, want)
		}
	}
	for off, want := range map[ledger.Time]ledger.Time{29 * day: 1_000_000 + 29*day, 31 * day: 1_000_000} {
		c := judged(0, false)
		c.setWall(1_000_000 + int64(off))
		c.start(t0)
		if got := c.stamp(t0, 1_000_000); got != want {
			t.Errorf("off for %d days: got %d, want %d", off/day, got, want)
		}
	}
}

// What a follower learns late is no jump of its clock: it leads on from the time
// that it is.
func TestClockOfAFollowerThatLearnsLate(t *testing.T) {
	c := judged(0, false)
	now := t0.Add(time.Hour)
	c.setWall(1_000_000 + 3_600_000)
	c.learn(now, 1_000_000+3_500_000) // 100 s old
	if got, want := c.stamp(now, 0), ledger.Time(1_000_000+3_600_000); got != want {
		t.Errorf("got %d, want %d", got, want)
	}
}

// A new ledger begins at the time that the machine has.
func TestClockOfANewLedger(t *testing.T) {
	c := judged(0, false)
	c.known, c.synced = 0, false
	c.setWall(7_000_000_000_000)
	if got := c.stamp(t0, 0); got != 7_000_000_000_000 {
		t.Errorf("got %d", got)
	}
}

// A server restarts an hour after the ledger's last entry.
func TestIdleTimeIsNoWrongClock(t *testing.T) {
	const right = 1_000_000 + 3_600_000
	for _, tt := range []struct {
		name                    string
		atStart, wall, majority int64
		others                  bool
		want                    time.Duration
	}{
		{"others agree", right, right, right, true, 0},
		{"others not heard yet", right, right, 0, true, 0},
		{"alone", right, right, 0, false, 0},
		{"ahead of the others", right + 60_000, right + 60_000, right, true, time.Minute},
		{"alone, and its clock has jumped", 1_000_000, right, 0, false, time.Hour},
		{"behind the ledger", 940_000, 940_000, right, true, -time.Minute},
	} {
		c := judged(tt.majority, tt.others)
		c.setWall(tt.atStart)
		c.start(t0)
		c.setWall(tt.wall)
		if got := c.ahead(t0); got != tt.want {
			t.Errorf("%s: got %v, want %v", tt.name, got, tt.want)
		}
	}
}
