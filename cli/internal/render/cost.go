package render

import (
	"fmt"
	"math"
)

// RoundedUp writes nUSD as USD in cents, and small amounts with two more digits.
func RoundedUp(nusd float64) string {
	if nusd > 0 && nusd < 1e8 {
		return fmt.Sprintf("%.4f", math.Ceil(nusd/1e5)/1e4)
	}
	return fmt.Sprintf("%.2f", math.Ceil(nusd/1e7)/1e2)
}

// HourAndMonth prints a cost per hour and per month of 730 hours.
func HourAndMonth(nusdPerHour int64) string {
	const hoursOfMonth = 365 * 24 / 12
	return fmt.Sprintf("%s USD an hour, %s a month", RoundedUp(float64(nusdPerHour)), RoundedUp(float64(nusdPerHour)*hoursOfMonth))
}
