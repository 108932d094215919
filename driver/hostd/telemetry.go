package hostd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/telemetry"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/wire"
)

const readingEvery = 10 * time.Second

// reportOutput puts the task's output into the outbox, until the task has ended. After a restart of
// hostd it begins anew, and the servers ignore what they have.
func (t *task) reportOutput() {
	rec, lease := t.record(), uint64(t.lease())
	defer t.d.outbox.End(lease)
	add := func(lines ...container.LogLine) {
		r, now := &joulev1.TaskReport{LeaseId: lease, LogKeepBytes: rec.Request.LogKeep}, t.d.around.now().UnixMilli()
		for _, l := range lines {
			r.Lines = append(r.Lines, &joulev1.LogLine{UnixMs: now, Stream: l.Stream, Position: l.Position, Text: l.Text, AfterGap: l.AfterGap})
		}
		t.d.outbox.Add(r)
	}
	add(container.LogLine{Stream: "joule", Position: 1, Text: "started"})
	tail := container.NewLogTail(&rec.Request, rec.LogFrom)
	idle, hasLoggedIdle := hostapi.EventGPUIdle.Text(""), false
	// Nomad writes the last output a moment after the task's end.
	for roundsLeft := 3; roundsLeft > 0; {
		if !machine.Sleep(t.d.ctx, telemetry.Every) {
			return
		}
		if t.hasExited() {
			roundsLeft--
		}
		add(tail.Read(roundsLeft == 0)...)
		if !hasLoggedIdle && slices.Contains(t.notices.all(), idle) {
			hasLoggedIdle = true
			add(container.LogLine{Stream: "joule", Position: 2, Text: idle})
		}
	}
	add(container.LogLine{Stream: "joule", Position: 3, Text: fmt.Sprintf("%.1000s", strings.ToValidUTF8(t.describeExit(), "?"))})
}

func (t *task) describeExit() string {
	switch e := t.status().Exit; {
	case e.OOMKilled:
		return "ended: out of memory"
	case e.Reason != "" || e.Error != "":
		return cmp.Or(e.Reason, e.Error)
	case t.nomadStops.Load():
		return "stopped, as Nomad asked"
	case e.Signal != 0:
		return fmt.Sprint("ended by signal ", e.Signal)
	default:
		return fmt.Sprint("ended with exit code ", e.Code)
	}
}

// counters are a task's totals at one moment.
type counters struct {
	hostapi.Stats
	gpuHeldMs, gpuBusyMs uint64
}

// reportReadings puts the task's use of processor, memory and GPUs into the outbox, until it has ended.
func (t *task) reportReadings(p container.Proc) {
	lease, keep := uint64(t.lease()), t.record().Request.LogKeep
	defer t.d.outbox.End(lease)
	read := func() counters {
		c := counters{Stats: p.Stats()}
		t.meterMu.Lock()
		defer t.meterMu.Unlock()
		if u := t.meter.Usage(); u.Quality&wire.QualityGPUEstimated != 0 { // a card has given samples
			c.gpuHeldMs, c.gpuBusyMs = u.Active.GPUMs+u.Standby.GPUMs, t.meter.GPUUsage().BusyMs
		}
		return c
	}
	// All tasks of the host are read at the same moments, and share a message.
	for before, pause := read(), time.Second; ; pause = readingEvery - time.Duration(machine.Mono()+int64(time.Second))%readingEvery + time.Second {
		select {
		case <-time.After(pause):
		case <-t.exited:
			return
		case <-t.d.ctx.Done():
			return
		}
		now := read()
		t.d.outbox.Add(&joulev1.TaskReport{LeaseId: lease, LogKeepBytes: keep, Reading: now.since(&before)})
		before = now
	}
}

func (c *counters) since(before *counters) *joulev1.TaskReading {
	r := &joulev1.TaskReading{MemoryBytes: c.MemoryUsed}
	if ms := c.At.Sub(before.At).Milliseconds(); ms > 0 && c.CPUUsec != nil && before.CPUUsec != nil && *c.CPUUsec >= *before.CPUUsec {
		r.MilliCores = new((*c.CPUUsec - *before.CPUUsec) / uint64(ms))
	}
	if c.gpuHeldMs > before.gpuHeldMs {
		r.GpuBusyPercent = new(uint32(min(100*(c.gpuBusyMs-before.gpuBusyMs)/(c.gpuHeldMs-before.gpuHeldMs), 100)))
	}
	return r
}
