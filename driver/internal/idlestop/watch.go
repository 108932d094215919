// Package idlestop decides when a run with --stop-idle is warned and stopped. Watch uses no I/O and no clock.
// The package also has the file through which the plugin tells hostd of a task's sessions.
package idlestop

import "time"

const (
	// leadMax is the longest time from a warning to the stop.
	leadMax = 5 * time.Minute
	// Use is averaged over a window, because an idle task has timers, and Joule's saves run inside it.
	windowMin, windowMax = 15 * time.Second, time.Minute
	// An idle task stays within these rates.
	idleMilliCores     = 20
	idleBytesPerSecond = 256
	// warningGapStep lengthens the least time between warnings with each one, so that a job can't flood Nomad with events.
	warningGapStep = 10 * time.Second
)

// Sample is what a task has used up to a moment. Its counters only grow.
type Sample struct {
	At      time.Time
	IsKnown bool // false: a reading is missing, or the command isn't running

	CPU          time.Duration
	NetworkBytes uint64
	GPUUses      uint64 // grows when a card is used, and after a gap in its samples
	Sessions     Sessions
}

// Action is what a sample calls for.
type Action int

// The actions.
const (
	None     Action = iota
	Warn            // the stop follows after Watch.Lead
	Withdraw        // the warning no longer holds
	Stop
)

// Watch follows one task. It keeps its times only in memory, so a restart of hostd begins the wait again.
type Watch struct {
	Limit time.Duration
	// MilliCores is the task's reserved CPU; 0: unknown. A busy task may get no more than that.
	MilliCores int64
	IsWarned   bool

	last, windowStart Sample
	idleSince         time.Time
	warnedAt          time.Time
	warnings          int
}

// Lead returns the time from a warning to the stop.
func (w *Watch) Lead() time.Duration { return min(w.Limit/2, leadMax) }

// Add takes the next sample.
func (w *Watch) Add(s Sample) Action {
	isIdle := w.isIdle(s)
	w.last = s
	if !isIdle || s.At.Sub(w.windowStart.At) >= w.window() {
		w.windowStart = s
	}
	if !isIdle {
		w.idleSince = s.At
	}
	sinceWarning := s.At.Sub(w.warnedAt)
	switch {
	case w.IsWarned && !isIdle:
		w.IsWarned = false
		return Withdraw
	case w.IsWarned && sinceWarning >= w.Lead():
		return Stop
	case w.IsWarned || s.At.Sub(w.idleSince) < w.Limit-w.Lead():
		return None
	case sinceWarning < time.Duration(w.warnings)*warningGapStep:
		return None
	}
	w.IsWarned, w.warnedAt = true, s.At
	w.warnings++
	return Warn
}

func (w *Watch) window() time.Duration { return min(max(w.Limit, windowMin), windowMax) }

// isIdle reports whether the task is known to have been idle since the last sample.
func (w *Watch) isIdle(s Sample) bool {
	switch {
	case !s.IsKnown || !w.last.IsKnown:
		return false
	case s.Sessions.IsOpen || s.Sessions != w.last.Sessions || s.GPUUses != w.last.GPUUses:
		return false
	case s.CPU < w.last.CPU || s.NetworkBytes < w.last.NetworkBytes: // a counter was reset
		return false
	}
	milliCores := int64(idleMilliCores)
	if w.MilliCores > 0 {
		milliCores = min(milliCores, w.MilliCores/4)
	}
	cpuMax := w.window() * time.Duration(milliCores) / 1000
	bytesMax := uint64(w.window()/time.Second) * idleBytesPerSecond
	return s.CPU-w.windowStart.CPU <= cpuMax && s.NetworkBytes-w.windowStart.NetworkBytes <= bytesMax
}
