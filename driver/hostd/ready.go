package hostd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
)

const (
	probeEvery  = time.Second
	probeFirst  = 20 * time.Millisecond // at the start, growing
	probeMax    = 5 * time.Second       // for an answer, whatever holds it up
	unreadyFrom = time.Minute
	failsMax    = 3 // in a row, of a task that was ready
)

// watchReady probes a pool member's readiness until the task ends. Only an HTTP probe, and the
// ready_file of running standbys, is repeated after its first success. A frozen task isn't probed.
func (t *task) watchReady(p container.Proc) {
	rec := t.record()
	k := rec.Request.Pool
	repeats := k.ReadyHTTP != "" || k.ReadyFile != "" && k.RunningStandbys()
	every := t.d.around.probeEvery
	if repeats && k.ReadyFile != "" {
		every = reportEvery
	}
	if rec.Ready && !repeats {
		return
	}
	probe := p.Probe(&rec.Request, rec.LogFrom)
	w := readiness{t: t, pool: k, ready: rec.Ready, since: time.Now(), notifyAfter: t.d.around.unreadyFrom}
	for pause := probeFirst; ; pause = min(2*pause, every) {
		if t.isFrozen() {
			w.fails, w.since = 0, time.Now()
		} else {
			w.observe(runProbe(t.d.ctx, probe))
			if w.ready && !repeats {
				return
			}
		}
		if w.ready {
			pause = every
		}
		select {
		case <-time.After(pause):
		case <-p.Done():
			return
		case <-t.d.ctx.Done():
			return
		}
	}
}

// runProbe runs a probe once, with a timeout. It uses a goroutine, so that a hung file
// system blocks only the probe.
func runProbe(ctx context.Context, probe container.Probe) error {
	ctx, cancel := context.WithTimeout(ctx, probeMax)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- probe(ctx) }()
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return errors.New("no answer")
	}
}

// readiness tracks the results of a task's probes.
type readiness struct {
	t     *task
	pool  *hostapi.Pool
	ready bool
	fails int       // in a row
	since time.Time // the first of those failures

	findings    []string      // that the customer has been told
	notifyAfter time.Duration // how long the task is unready before the next notice
}

// observe handles a probe's result: it updates the readiness, notifies the customer, and
// stops a task that was ready and has been unready for too long.
func (w *readiness) observe(err error) {
	if err == nil {
		if !w.ready {
			w.set(true)
		}
		w.fails = 0
		return
	}
	w.tellFinding(err)
	w.fails++
	if w.fails == 1 {
		w.since = time.Now()
	}
	limit, _ := w.pool.UnreadyLimit() // checked at the start
	switch {
	case !w.ready && limit > 0 && time.Since(w.since) >= limit && w.t.record().WasReady && !w.t.record().Stopping:
		w.t.stopSoon(fmt.Sprintf("stopped, for Nomad to restart it (pool.restart_after): %s", w.unreadyMessage(limit, err)))
	case w.ready && w.fails >= failsMax:
		w.set(false)
		if w.pool.ReadyFile != "" {
			w.t.notify(fmt.Sprintf("pool.ready_file: %s is gone: the task isn't ready", w.pool.ReadyFile))
		} else {
			w.t.notify(fmt.Sprintf("pool.ready_http: %s doesn't answer 200 any more: %v: the task isn't ready", w.pool.ReadyHTTP, err))
		}
		w.notifyAfter = w.t.d.around.unreadyFrom
	case !w.ready && time.Since(w.since) >= w.notifyAfter:
		w.t.notify(w.unreadyMessage(w.notifyAfter, err))
		w.notifyAfter *= 4
	}
}

// tellFinding tells the customer at once what a starting task does instead of passing its check.
func (w *readiness) tellFinding(err error) {
	const findingsMax = 3 // Nomad keeps ten events
	finding, ok := errors.AsType[interface {
		error
		Finding() string
	}](err)
	if !ok || len(w.findings) == findingsMax || slices.Contains(w.findings, finding.Finding()) || w.t.record().WasReady {
		return
	}
	w.findings = append(w.findings, finding.Finding())
	w.t.notify(hostapi.EventCheckFailed.Text(finding.Finding()))
}

// set stores the readiness on disk, then reports it to the servers.
func (w *readiness) set(ready bool) {
	t := w.t
	first := !t.record().WasReady
	if err := t.saveBy(func(r *record) { r.Ready, r.WasReady = ready, r.WasReady || ready }, statefile.Put); err != nil {
		t.log.Error("whether the task is ready can't be stored", "error", err)
		return
	}
	w.ready = ready
	t.log.Info("task's readiness has changed", "ready", ready)
	trial := first && t.beginTrial(t.member.Load())
	t.report(func(m *standby.Member) { m.Ready, m.Starting, m.Trial = ready, false, m.Trial || trial })
	t.member.Load().wake()
}

// unreadyMessage says in plain words for how long a task hasn't been ready, and why.
func (w *readiness) unreadyMessage(d time.Duration, cause error) string {
	switch k := w.pool; {
	case k.ReadyHTTP != "":
		return fmt.Sprintf("pool.ready_http: %s hasn't answered 200 for %v: %v", k.ReadyHTTP, d, cause)
	case k.ReadyFile != "":
		return fmt.Sprintf("pool.ready_file: %s hasn't been there for %v: %v", k.ReadyFile, d, cause)
	case k.ReadyLog == "" && w.t.service != nil:
		return fmt.Sprintf("service.port: nothing has listened on port %d for %v: %v", w.t.service.Port, d, cause)
	default:
		return fmt.Sprintf("pool.ready_log: nothing has matched %q for %v: %v", k.ReadyLog, d, cause)
	}
}
