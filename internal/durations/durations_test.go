package durations

import (
	"math"
	"testing"
	"time"
)

func TestFormats(t *testing.T) {
	for _, c := range []struct {
		ms                  uint64
		exact, short, rough string
	}{
		{0, "0s", "0.0 s", "less than 0.1 s"},
		{1_340, "1.34s", "1.3 s", "1.3 s"},
		{119_000, "1m59s", "1 min 59 s", "119 seconds"},
		{5_400_000, "1h30m0s", "1 h 30 min", "90 minutes"},
		{169_200_000, "47h0m0s", "47 h 0 min", "47 hours"},
		{255_600_000, "71h0m0s", "2 days", "3 days"},
	} {
		got := [...]string{Exact(c.ms), Short(c.ms), Rough(time.Duration(c.ms) * time.Millisecond)}
		if want := [...]string{c.exact, c.short, c.rough}; got != want {
			t.Errorf("%d ms: got %q, want %q", c.ms, got, want)
		}
	}
	if got := Exact(math.MaxUint64); got != "18446744073709551615 ms" {
		t.Errorf("beyond a time.Duration: got %q", got)
	}
}

func TestParse(t *testing.T) {
	for text, want := range map[string]time.Duration{"2d": 48 * time.Hour, "1d12h30m": 2190 * time.Minute, "0d": 0, "90s": 90 * time.Second, "-1h": -time.Hour} {
		got, err := Parse(text)
		if err != nil || got != want {
			t.Errorf("%q: got %v, %v, want %v", text, got, err, want)
		}
	}
	for _, text := range []string{"", "d", "2", "-2d", "1.5d", "1d2", "1d-1h", "1d1d", "1h1d", "2days", "999999d", "1-00:00:00", "02:00:00"} {
		got, err := Parse(text)
		if err == nil {
			t.Errorf("%q: got %v, want an error", text, got)
		}
	}
}
