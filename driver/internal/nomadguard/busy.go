package nomadguard

import (
	"time"

	"github.com/prometheus/procfs"
)

const (
	// busyMax is for how long the client may compute without a pause. Only a template does that: it can't be
	// interrupted, and goes on after its job has been stopped.
	busyMax = 30 * time.Second
	// busyTicksMin is the CPU time, in hundredths of a second, that the client must also have used. With less, it has
	// mostly waited for a core on an overloaded host. Killing it then could make it start ended tasks again.
	busyTicksMin = 1000
	// transferMin is the number of bytes between two samples from which the client counts as copying a stream.
	transferMin = 1 << 20
	// pauseWeight is how many busy samples one idle sample makes up for.
	pauseWeight = 5
)

// activity is one sample of a process.
type activity struct {
	running bool   // a thread runs, or waits for a core
	bytes   uint64 // read and written so far
	ticks   uint   // of CPU time in user mode so far
}

// busyMeter detects a process that only computes. It counts samples, because a share of CPU time would depend on
// the machine's other load.
type busyMeter struct {
	samples   int
	bytes     uint64
	ticks     uint
	idleTicks uint // when samples was last 0
}

func (m *busyMeter) add(a activity) {
	if !a.running {
		m.samples = max(m.samples-pauseWeight, 0)
	} else if a.bytes-m.bytes < transferMin {
		m.samples++
	}
	m.bytes, m.ticks = a.bytes, a.ticks
	if m.samples == 0 {
		m.idleTicks = a.ticks
	}
}

func (m *busyMeter) isOver() bool {
	return time.Duration(m.samples)*clientEvery >= busyMax && m.ticks >= m.idleTicks+busyTicksMin
}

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
	return activity{running: s.wasRunning, bytes: counters.RChar + counters.WChar, ticks: stat.UTime}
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
