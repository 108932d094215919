// Package durations reads and formats lengths of time for people.
package durations

import (
	"fmt"
	"math"
	"regexp"
	"strconv"
	"time"
)

const day = 24 * time.Hour

var leadingDays = regexp.MustCompile(`^(\d{1,6})d(.*)$`)

// Parse is time.ParseDuration, but the text may also begin with whole days of 24 hours, as in "2d" and "1d12h".
func Parse(text string) (time.Duration, error) {
	if m := leadingDays.FindStringSubmatch(text); m != nil {
		days, _ := strconv.Atoi(m[1]) // the pattern has checked it
		text = fmt.Sprintf("%dh%s", 24*days, m[2])
	}
	return time.ParseDuration(text)
}

// Exact formats milliseconds as flags and configuration files take them, such as "1h30m0s".
// Beyond the 292 years that a time.Duration holds, it gives the milliseconds.
func Exact(ms uint64) string {
	if ms > math.MaxInt64/uint64(time.Millisecond) {
		return fmt.Sprint(ms, " ms")
	}
	return (time.Duration(ms) * time.Millisecond).String()
}

// Short formats milliseconds for a table, in at most two units, such as "1 h 30 min".
func Short(ms uint64) string {
	seconds := ms / 1000
	switch {
	case seconds < 60:
		return fmt.Sprintf("%d.%d s", seconds, ms%1000/100)
	case seconds < 3600:
		return fmt.Sprintf("%d min %d s", seconds/60, seconds%60)
	case seconds < 48*3600:
		return fmt.Sprintf("%d h %d min", seconds/3600, seconds%3600/60)
	}
	return fmt.Sprintf("%d days", seconds/(24*3600))
}

// Rough formats a duration for a sentence, rounded to one unit, such as "3 days".
func Rough(d time.Duration) string {
	switch {
	case d >= 2*day:
		return fmt.Sprintf("%d days", d.Round(day)/day)
	case d >= 2*time.Hour:
		return fmt.Sprintf("%.0f hours", d.Hours())
	case d >= 2*time.Minute:
		return fmt.Sprintf("%.0f minutes", d.Minutes())
	case d >= 5*time.Second:
		return fmt.Sprintf("%.0f seconds", d.Seconds())
	case d >= 100*time.Millisecond:
		return fmt.Sprintf("%.1f s", d.Seconds())
	}
	return "less than 0.1 s"
}
