package idlestop

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

// play gives a watch a sample a second for three hours, and returns its actions. use changes the sample of each second.
func play(w Watch, use func(second int, s *Sample)) string {
	var actions []string
	var s Sample
	for second := range 3 * 3600 {
		s.At, s.IsKnown, s.Sessions.IsOpen = time.Unix(int64(second), 0), true, false
		use(second, &s)
		action := w.Add(s)
		if action != None {
			actions = append(actions, fmt.Sprint([...]string{Warn: "warn", Withdraw: "withdraw", Stop: "stop"}[action], " ", second))
		}
		if action == Stop {
			break
		}
	}
	return strings.Join(actions, ", ")
}

func at(when int, change func(*Sample)) func(int, *Sample) {
	return func(second int, s *Sample) {
		if second == when {
			change(s)
		}
	}
}

func unused(int, *Sample) {}

func TestOnlyKnownIdleTimeCounts(t *testing.T) {
	const fromStart, from600, from601 = "warn 1500, stop 1800", "warn 2100, stop 2400", "warn 2101, stop 2401"
	for name, c := range map[string]struct {
		use  func(int, *Sample)
		want string
	}{
		"no use":                {unused, fromStart},
		"timers and broadcasts": {func(_ int, s *Sample) { s.CPU += 15 * time.Millisecond; s.NetworkBytes += 200 }, fromStart},
		"a save":                {at(600, func(s *Sample) { s.CPU += time.Second }), fromStart},
		"a computation":         {at(600, func(s *Sample) { s.CPU += 2 * time.Second }), from600},
		"light, steady work":    {func(_ int, s *Sample) { s.CPU += 30 * time.Millisecond }, ""},
		"a slow download":       {func(_ int, s *Sample) { s.NetworkBytes += 1000 }, ""},
		"a card's use":          {at(600, func(s *Sample) { s.GPUUses++ }), from600},
		"a short session":       {at(600, func(s *Sample) { s.Sessions.LastBeganNs++ }), from600},
		"a silent connection":   {func(_ int, s *Sample) { s.Sessions.IsOpen = true }, ""},
		"a session's end":       {func(second int, s *Sample) { s.Sessions.IsOpen = second <= 600 }, from601},
		"one failed reading":    {at(600, func(s *Sample) { s.IsKnown = false }), from601},
		"no readings":           {func(_ int, s *Sample) { s.IsKnown = false }, ""},
		"a reset counter":       {func(second int, s *Sample) { s.CPU = time.Duration(1 - min(second/600, 1)) }, from600},
		"use after the warning": {at(1799, func(s *Sample) { s.GPUUses++ }), "warn 1500, withdraw 1799, warn 3299, stop 3599"},
		"unknown at the end":    {at(1800, func(s *Sample) { s.IsKnown = false }), "warn 1500, withdraw 1800, warn 3301, stop 3601"},
	} {
		if got := play(Watch{Limit: 30 * time.Minute}, c.use); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestAShortLimitIsWarnedHalfWay(t *testing.T) {
	if got := play(Watch{Limit: time.Minute}, unused); got != "warn 30, stop 60" {
		t.Errorf("got %q", got)
	}
}

func TestANewWatchWithdrawsAnOldWarningAndWaitsInFull(t *testing.T) {
	if got := play(Watch{Limit: time.Hour, IsWarned: true}, unused); got != "withdraw 0, warn 3300, stop 3600" {
		t.Errorf("got %q", got)
	}
}

func TestATaskThatUsesAllOfATinyReservationIsBusy(t *testing.T) {
	if got := play(Watch{Limit: time.Minute, MilliCores: 10}, func(_ int, s *Sample) { s.CPU += 10 * time.Millisecond }); got != "" {
		t.Errorf("got %q", got)
	}
}

func TestAJobCannotFloodNomadWithWarnings(t *testing.T) {
	actions := play(Watch{Limit: 10 * time.Second}, func(second int, s *Sample) { s.GPUUses = uint64(second / 7) })
	if n := strings.Count(actions, "warn"); n == 0 || n > 50 {
		t.Errorf("got %d warnings", n)
	}
}

func TestSessionsShowWhileOpenAndAfterwards(t *testing.T) {
	path := filepath.Join(t.TempDir(), "sessions")
	read := func() Sessions { return testkit.Must(ReadSessions(path)) }
	before := read()
	if before.IsOpen || read() != before {
		t.Errorf("without a session: got %+v, then %+v", before, read())
	}
	first, second := testkit.Must(BeginSession(path)), testkit.Must(BeginSession(path))
	testkit.NoError(t, first.Close())
	if !read().IsOpen {
		t.Error("the second session doesn't show")
	}
	testkit.NoError(t, second.Close())
	if after := read(); after.IsOpen || after == before {
		t.Errorf("got %+v after the sessions, and %+v before", after, before)
	}
	if _, err := ReadSessions(filepath.Join(path, "missing")); err == nil {
		t.Error("a file that can't be read counts as no session")
	}
}
