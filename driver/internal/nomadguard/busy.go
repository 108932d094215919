package nomadguard

import (
	"time"

	"github.com/prometheus/procfs"
)

const (
	// busyMax is for how long the client may compute without a pause. Only a template does that: it can't be
	// interrupted, and goes on after its job has been stopped.
	busyMax = 30 * time.Second
	// transferMin is the number of bytes between two samples from which the client counts as copying a stream.
	transferMin = 1 << 20
	// pauseWeight is how many busy samples one idle sample makes up for.
	pauseWeight = 5
)

// activity is one sample of a process.
type activity struct {
	running bool   // a thread runs, or waits for a core
	bytes   uint64 // read and written so far
}

// busyMeter detects a process that only computes. It counts samples instead of CPU time, so that the machine's
// other load doesn't matter.
type busyMeter struct {
	samples int
	bytes   uint64
}

func (m *busyMeter) add(a activity) {
	if !a.running {
		m.samples = max(m.samples-pauseWeight, 0)
	} else if a.bytes-m.bytes < transferMin {
		m.samples++
	}
	m.bytes = a.bytes
}

func (m *busyMeter) isOver() bool { return time.Duration(m.samples)*clientEvery >= busyMax }

// sampler reads a process's activity. It reads the threads only if the process has used CPU time lately.
type sampler struct {
	cpuTicks   uint
	wasRunning bool
}

func (s *sampler) read(p procfs.Proc) activity {
	stat, _ := p.Stat() // a process that has ended is idle
	counters, _ := p.IO()
	mayRun := s.wasRunning || stat.UTime > s.cpuTicks+1
	s.cpuTicks = stat.UTime
	s.wasRunning = mayRun && hasRunningThread(p)
	return activity{running: s.wasRunning, bytes: counters.RChar + counters.WChar}
}

func hasRunningThread(p procfs.Proc) bool {
	threads, _ := procfs.AllThreads(p.PID) // a process that has ended has none
	for _, thread := range threads {
		stat, err := thread.Stat()
		if err == nil && stat.State == "R" {
			return true
		}
	}
	return false
}
