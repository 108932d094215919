package ledger

import "fmt"

// Month counts calendar months in UTC; January 1970 is 0.
type Month uint32

// MonthOf returns a month, 1 to 12, of a year since 1970.
func MonthOf(year, month int) Month { return Month((year-1970)*12 + month - 1) }

// String returns the month as "2026-11".
func (m Month) String() string { return fmt.Sprintf("%d-%02d", 1970+m/12, m%12+1) }

// monthMax is December 9999.
const monthMax Month = (10_000-1970)*12 - 1

// Start returns the month's first millisecond.
func (m Month) Start() Time {
	daysBefore := [12]Time{0, 31, 59, 90, 120, 151, 181, 212, 243, 273, 304, 334}
	leapDays := func(through Time) Time { return through/4 - through/100 + through/400 }
	lastFebruary := 1969 + Time(m+10)/12
	return (Time(m/12)*365 + daysBefore[m%12] + leapDays(lastFebruary) - leapDays(1969)) * 86_400_000
}

// End returns the first millisecond after the month.
func (m Month) End() Time { return (m + 1).Start() }
