package report

import (
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
)

// Day counts days in UTC since 1970.
type Day uint32

// Forever is later than every day.
const Forever Day = 1 << 30

const dayMs = 86_400_000

// DayOf returns the day that has a time.
func DayOf(t ledger.Time) Day { return Day(max(t, 0) / dayMs) }

// Start returns the day's first millisecond.
func (d Day) Start() ledger.Time { return ledger.Time(d) * dayMs }

// Time is Start as a time in UTC.
func (d Day) Time() time.Time { return time.UnixMilli(int64(d.Start())).UTC() }

// month returns the first day of d's month.
func (d Day) month() Day { return d - Day(d.Time().Day()-1) }

func (d Day) nextMonth() Day { return (d.month() + 31).month() }
