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
