package owner

import "time"

// A Pause is a time in which the owner has the whole machine.
type Pause struct {
	Until time.Time `json:"until,omitzero"` // zero: until they resume
}

// Current combines the pause that the owner asked for, if any, with the hours that they sell. It
// returns nil if tasks may run now.
func Current(asked *Pause, sold Hours, now time.Time) *Pause {
	end := now
	switch {
	case asked == nil:
	case asked.Until.IsZero():
		return asked
	case asked.Until.After(now):
		end = asked.Until.In(now.Location())
	}
	for !sold.Contains(end) { // summer time may skip all of one day's hours
		end = sold.From.Next(end)
	}
	if end.Equal(now) {
		return nil
	}
	return &Pause{Until: end}
}
