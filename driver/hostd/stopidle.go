package hostd

import (
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/internal/idlestop"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/startcode"
)

const (
	// sessionsFile is in a task's directory. See idlestop.Sessions.
	sessionsFile = "sessions"
	// idleStopGrace is what `joule stop` gives a run to save its files.
	idleStopGrace = 30 * time.Second
	// sayWait bounds a message to a task's init, which the task can block.
	sayWait = 5 * time.Second
)

// stopWhenIdle warns and stops a run with --stop-idle. It returns when the task or hostd ends.
func (t *task) stopWhenIdle(p container.Proc) {
	rec := t.record()
	watch := idlestop.Watch{Limit: t.stopIdle, MilliCores: rec.Request.CPUMilli, IsWarned: rec.IdleWarned}
	for isDue := rec.IdleStop != ""; !isDue; {
		if !machine.Sleep(t.d.ctx, noticesEvery) || t.hasExited() || t.signalled.Load() {
			return
		}
		sample := t.sampleUse(p)
		switch watch.Add(sample) {
		case idlestop.Warn:
			at := sample.At.Add(watch.Lead()).UTC().Format(time.DateTime)
			t.tellIdle(p, true, hostapi.EventIdleWarning.Text(at+" UTC, unless it is used (--stop-idle)"))
		case idlestop.Withdraw: // with a time, because the plugin drops a notice that repeats
			t.tellIdle(p, false, hostapi.EventIdleWithdrawn.Text(sample.At.UTC().Format(time.DateTime)+" UTC"))
		case idlestop.Stop:
			isDue = true
		case idlestop.None:
		}
	}
	// Unlike stopFor, this leaves room for a stop with less grace, such as for lack of money.
	reason := startcode.Wrap(fmt.Errorf("stopped: it was idle for %v", t.stopIdle), startcode.Idle).Error()
	// The reason is stored before the signal. Otherwise a hostd that restarts during the stop would report the exit as the
	// command's own.
	if err := t.save(func(r *record) { r.IdleStop = reason }); err != nil {
		t.log.Error("the idle run isn't stopped, because the reason can't be stored", "error", err)
		return
	}
	t.log.Info("stopping task", "reason", reason)
	t.stop(container.StopSignal(t.dir), idleStopGrace)
}

// tellIdle writes a warning or its withdrawal to the task's events and to its standard error.
func (t *task) tellIdle(p container.Proc, isWarned bool, text string) {
	if err := t.save(func(r *record) { r.IdleWarned = isWarned }); err != nil {
		t.log.Warn("the state of the idle warning can't be stored", "error", err)
	}
	t.notify(text)
	ctx, cancel := context.WithTimeout(t.d.ctx, sayWait)
	defer cancel()
	say := []string{batchinit.Program, batchinit.Flag, batchinit.Say, text}
	if err := container.Stream(ctx, p.Spec(), say, nil, io.Discard); err != nil {
		t.log.Warn("the notice can't be written to the task's log", "error", err)
	}
}

// sampleUse reads what the task has used. The copies before and after its command never count as idle time.
func (t *task) sampleUse(p container.Proc) idlestop.Sample {
	s := idlestop.Sample{At: time.Now()}
	req, st := t.record().Request, t.status()
	if !hasMarker(&req, batchinit.StartedFile) || hasMarker(&req, batchinit.EndedFile) || st.Standby {
		return s
	}
	cpu := p.Stats().CPUUsec
	sessions, sessionsErr := idlestop.ReadSessions(st.SessionsFile)
	bytes, networkErr := networkBytes(st.Pid)
	// Without all readings, the sample is unknown and never idle. A broken counter would otherwise stop a run that is
	// working.
	if cpu == nil || sessionsErr != nil || networkErr != nil {
		return s
	}
	s.CPU, s.Sessions, s.NetworkBytes = time.Duration(*cpu)*time.Microsecond, sessions, bytes
	s.IsKnown = len(t.devices) == 0
	if track := t.gpu.Load(); track != nil {
		s.GPUUses, s.IsKnown = track.idle.uses(t.devices, s.At)
	}
	return s
}

// networkBytes returns what a process's network has received and sent. Loopback counts, since private names lead through it.
func networkBytes(pid int) (total uint64, _ error) {
	const receivedColumn, sentColumn, columns = 0, 8, 16
	table, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/dev", pid))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(table)) {
		_, counters, isDevice := strings.Cut(line, ":")
		if !isDevice {
			continue
		}
		fields := strings.Fields(counters)
		if len(fields) < columns {
			return 0, fmt.Errorf("unknown format of net/dev: %q", line)
		}
		for _, column := range []int{receivedColumn, sentColumn} {
			bytes, err := strconv.ParseUint(fields[column], 10, 64)
			if err != nil {
				return 0, err
			}
			total += bytes
		}
	}
	return total, nil
}
