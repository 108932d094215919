package owner

import (
	"fmt"
	"strings"
	"time"
)

// A TimeOfDay is what a clock on the wall shows, in minutes after midnight.
type TimeOfDay int

// ParseTimeOfDay reads "23:00". "24:00" is midnight too.
func ParseTimeOfDay(s string) (TimeOfDay, error) {
	if s == "24:00" {
		return 0, nil
	}
	t, err := time.Parse("15:04", s)
	if err != nil {
		return 0, fmt.Errorf("must be a time of day such as \"23:00\" (got %q)", s)
	}
	return timeOfDay(t), nil
}

func timeOfDay(t time.Time) TimeOfDay { return TimeOfDay(t.Hour()*60 + t.Minute()) }

func (d TimeOfDay) String() string { return fmt.Sprintf("%02d:%02d", int(d)/60, int(d)%60) }

// Next returns when the clock of now's zone next shows d, or skips it for summer time.
func (d TimeOfDay) Next(now time.Time) time.Time {
	const day = 24 * 60
	for t := now.Truncate(time.Minute); ; {
		before := timeOfDay(t)
		t = t.Add(time.Minute)
		step, ahead := (timeOfDay(t)-before+day)%day, (d-before+day)%day
		if timeOfDay(t) == d || 0 < ahead && ahead < step && step < day/2 {
			return t
		}
	}
}

// Hours are a part of every day, which may span midnight. The zero value is the whole day.
type Hours struct{ From, To TimeOfDay }

// ParseHours reads "20:00-08:00".
func ParseHours(s string) (Hours, error) {
	first, last, _ := strings.Cut(s, "-")
	from, err1 := ParseTimeOfDay(strings.TrimSpace(first))
	to, err2 := ParseTimeOfDay(strings.TrimSpace(last))
	if err1 != nil || err2 != nil || from == to {
		return Hours{}, fmt.Errorf("must be two different times of day such as \"20:00-08:00\", or be left out for the whole day (got %q)", s)
	}
	return Hours{from, to}, nil
}

func (h Hours) String() string { return h.From.String() + "-" + h.To.String() }

// Contains reports whether the clock of t's zone is within the hours.
func (h Hours) Contains(t time.Time) bool {
	d := timeOfDay(t)
	if h.From < h.To {
		return h.From <= d && d < h.To
	}
	return h.From <= d || d < h.To
}
