package frame

import (
	"time"

	"github.com/urfave/cli/v2"
)

// PeriodHelp explains the formats of --from, --to and other time flags.
const PeriodHelp = "A time is a day (2026-11-30), a month (2026-11) or a timestamp (2026-11-30 12:00, or RFC 3339 with a zone); " +
	"days and months count in full, and times are UTC unless a zone is given. "

// FromFlag is --from; what names the things that it selects.
func FromFlag(what string) cli.Flag {
	return &cli.StringFlag{Name: "from", Usage: "only " + what + " at this `TIME` or later"}
}

// ToFlag is --to.
func ToFlag() cli.Flag {
	return &cli.StringFlag{Name: "to", Usage: "up to this `TIME`: through the end of a day or month, or until just before a timestamp"}
}

// Period reads --from and --to.
func (in *Invocation) Period() (from, to int64, err error) {
	if from, _, err = in.TimeFlag("from"); err != nil {
		return 0, 0, err
	}
	if _, to, err = in.TimeFlag("to"); err != nil {
		return 0, 0, err
	}
	if to != 0 && to <= from {
		return 0, 0, Invalidf("", "--to: must be after --from (got %q)", in.CLI.String("to"))
	}
	return from, to, nil
}

// timeLayouts are the accepted time formats. end returns the end of the day or month, and
// is nil for an instant.
var timeLayouts = []struct {
	layout string
	end    func(time.Time) time.Time
}{
	{time.DateOnly, func(t time.Time) time.Time { return t.AddDate(0, 0, 1) }},
	{"2006-01", func(t time.Time) time.Time { return t.AddDate(0, 1, 0) }},
	{time.RFC3339, nil},
	{"2006-01-02T15:04:05", nil},
	{"2006-01-02T15:04", nil},
	{time.DateTime, nil},
	{"2006-01-02 15:04", nil},
}

// TimeFlag parses a day, a month or an instant, and returns its start and end in Unix
// milliseconds. Both are 0 if the flag isn't set.
func (in *Invocation) TimeFlag(flag string) (begin, end int64, err error) {
	if !in.CLI.IsSet(flag) {
		return 0, 0, nil
	}
	text := in.CLI.String(flag)
	for _, s := range timeLayouts {
		t, err := time.Parse(s.layout, text)
		if err != nil || t.UnixMilli() <= 0 {
			continue
		}
		if s.end == nil {
			return t.UnixMilli(), t.UnixMilli(), nil
		}
		return t.UnixMilli(), s.end(t).UnixMilli(), nil
	}
	return 0, 0, Invalidf("", "--%s: must be a day such as 2026-11-01, a month such as 2026-11 or a time such as 2026-11-01T12:00:00Z (got %q)", flag, Short(text))
}
