package hostd

import (
	"sync"
	"time"

	"github.com/joulecloud/joule/driver/gpu"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/meter"
)

const (
	gpuIdleMax = 5 * time.Minute
	// busyCPUMin is the CPU time within gpuIdleMax that tells a busy worker from one that waits for requests.
	busyCPUMin = gpuIdleMax / 10
)

// idleWatch finds a card that a task pays for, but doesn't use.
type idleWatch struct {
	mu         sync.Mutex
	cards      map[string]idleSpan
	cpu        time.Duration // the task's total at the last check
	isReported bool
	spans      uint64 // how many have begun
}

// idleSpan is a series of samples without use.
type idleSpan struct {
	firstUs, lastUs uint64
	cpuBefore       time.Duration
}

// add takes a card's next sample. A gap ends a span, because the card's use in it is unknown.
func (w *idleWatch) add(uuid string, s gpu.Sample) { w.extend(uuid, s, meter.SamplePeriodMaxUs) }

// addPolled takes the present utilisation of a card that has no new sample, as some have while they are idle.
func (w *idleWatch) addPolled(uuid string, s gpu.Sample) {
	w.extend(uuid, s, uint64(gpuUnreadAfter.Microseconds()))
}

func (w *idleWatch) extend(uuid string, s gpu.Sample, gapMaxUs uint64) {
	w.mu.Lock()
	defer w.mu.Unlock()
	span, isKnown := w.cards[uuid]
	if !isKnown || s.Percent > 0 || s.AtUs > span.lastUs+gapMaxUs {
		span = idleSpan{firstUs: s.AtUs, cpuBefore: w.cpu}
		w.spans++
	}
	span.lastUs = max(span.lastUs, s.AtUs)
	if w.cards == nil {
		w.cards = map[string]idleSpan{}
	}
	w.cards[uuid] = span
}

// shouldReport returns true once, when a card has been idle for too long. A task that serves requests must also have been busy.
func (w *idleWatch) shouldReport(cpu time.Duration, servesRequests bool) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cpu == 0 { // after a restart of hostd, the spans would count all earlier CPU time
		for uuid, span := range w.cards {
			span.cpuBefore = cpu
			w.cards[uuid] = span
		}
	}
	w.cpu = cpu
	for uuid, span := range w.cards {
		if w.isReported || time.Duration(span.lastUs-span.firstUs)*time.Microsecond < gpuIdleMax {
			continue
		}
		if !servesRequests || cpu-span.cpuBefore >= busyCPUMin {
			w.isReported = true
			return true
		}
		delete(w.cards, uuid)
	}
	return false
}

// uses returns a count that grows with each use of a card and each gap, and whether every card has a recent sample.
func (w *idleWatch) uses(cards []string, now time.Time) (count uint64, isKnown bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, uuid := range cards {
		if now.Sub(time.UnixMicro(int64(w.cards[uuid].lastUs))).Abs() > gpuUnreadAfter {
			return 0, false
		}
	}
	return w.spans, true
}

// restart forgets all spans.
func (w *idleWatch) restart() {
	w.mu.Lock()
	defer w.mu.Unlock()
	clear(w.cards)
}

// checkIdleGPU notifies the customer, once, of a card that the task doesn't use.
func (t *task) checkIdleGPU(isStarting bool) {
	track := t.gpu.Load()
	if track == nil {
		return
	}
	if isStarting { // a worker may install packages or load a model
		track.idle.restart()
	}
	var cpu time.Duration
	if used := t.process().Stats().CPUUsec; used != nil {
		cpu = time.Duration(*used) * time.Microsecond
	}
	req := t.record().Request
	if track.idle.shouldReport(cpu, req.Pool != nil || req.Service != nil) {
		t.notify(hostapi.EventGPUIdle.Text(""))
	}
}
