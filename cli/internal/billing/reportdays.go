package billing

import (
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
)

const (
	monthLayout = "2006-01"
	dayMs       = 86_400_000
)

// days is a report's period in Unix milliseconds, from midnight to midnight in UTC. An end
// that is 0 is open.
type days struct{ from, to int64 }

func reportFlags(more ...cli.Flag) []cli.Flag {
	return append(more,
		&cli.StringFlag{Name: "month", Usage: "`MONTH` in UTC, such as 2026-11 (default: the current month)"},
		&cli.StringFlag{Name: "from", Usage: "start at this `DAY` or month; replaces --month"},
		&cli.StringFlag{Name: "to", Usage: "up to the end of this `DAY` or month"},
		frame.CSVFlag())
}

// month reads --month, which defaults to the current one.
func month(in *frame.Invocation) (time.Time, error) {
	text := in.CLI.String("month")
	if !in.CLI.IsSet("month") {
		text = time.Now().UTC().Format(monthLayout)
	}
	t, err := time.Parse(monthLayout, text)
	if err != nil || t.Unix() < 0 {
		return t, frame.Invalidf("", "--month: must be a month such as 2026-11 (got %q)", frame.Short(text))
	}
	return t, nil
}

// days reads --month, or --from and --to.
func readDays(in *frame.Invocation) (d days, err error) {
	switch d.from, d.to, err = in.Period(); {
	case err != nil:
		return d, err
	case d == days{}:
		month, err := month(in)
		return days{month.UnixMilli(), month.AddDate(0, 1, 0).UnixMilli()}, err
	case in.CLI.IsSet("month"):
		return d, frame.Invalidf("", "--month: can't be combined with --from or --to (got %q)", frame.Short(in.CLI.String("month")))
	case d.from%dayMs != 0:
		return d, frame.Invalidf("", "--from: reports cover whole days in UTC (got %q)", in.CLI.String("from"))
	case d.to%dayMs != 0:
		return d, frame.Invalidf("", "--to: reports cover whole days in UTC (got %q)", in.CLI.String("to"))
	}
	return d, nil
}

func dayName(unixMs int64) string {
	if unixMs <= 0 {
		return ""
	}
	return time.UnixMilli(unixMs).UTC().Format(time.DateOnly)
}

func (d days) first() string { return dayName(d.from) }

func (d days) last() string { return dayName(d.to - 1) }

func (d days) String() string {
	switch {
	case d.from == 0:
		return "until " + d.last()
	case d.to == 0:
		return "since " + d.first()
	}
	return "from " + d.first() + " to " + d.last()
}
