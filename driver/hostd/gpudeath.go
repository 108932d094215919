package hostd

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/hostapi"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
)

// A task doesn't outlive its card. Its slot moves, and its end names the card, so that a run resumes elsewhere (rule H8).

const (
	// stuckWait is how long a killed task may hang in the card's driver before it counts as ended.
	stuckWait = 5 * time.Second
	// The end of a task that has crashed waits this long for a slow probe's answer, and this long for a probe that restarts.
	slowProbeWait, probeRestartWait = 30 * time.Second, 3 * time.Second
	// deliveryWait is how long a run whose command has succeeded may outlive its card. It is limited because its
	// cards are no longer billed, and the task itself says that it has succeeded.
	deliveryWait = 10 * time.Minute
)

// watchCards reads the task's cards until ctx ends, and ends the task if one dies.
func (t *task) watchCards(ctx context.Context, track *gpuTrack) {
	track.run(ctx)
	select {
	case <-t.ready:
	case <-ctx.Done():
		return
	}
	if t.noteCardFault() == "" {
		return
	}
	if t.onlyDelivers() && !machine.Sleep(ctx, t.d.around.deliveryWait) {
		return
	}
	// The slot moves first, because the kill may hang in the card's driver, and users would wait for it. But a fenced task
	// keeps its slot until it counts as ended, or it could run beside its successor (rule T1).
	if t.member.Load() != nil && !t.strict {
		t.report(func(m *standby.Member) { m.Ready, m.Ended = false, true })
	}
	t.d.wg.Go(func() { t.stop(unix.SIGKILL, 0) }) // given time, the program would save what it reads from a dead card
	if machine.Sleep(ctx, stuckWait) {
		close(t.stuck)
	}
}

// cleanUpOnceGone removes what a stuck task has left, if the card's driver ever lets it go.
func (t *task) cleanUpOnceGone(p container.Proc) {
	select {
	case <-p.Done():
		t.cleanUp()
	case <-t.d.ctx.Done():
	}
}

// onlyDelivers reports whether the task is a run whose command has succeeded. Its results need no card.
func (t *task) onlyDelivers() bool {
	req := t.record().Request
	if !req.Init || req.Pool != nil {
		return false
	}
	// The task controls this file, so it may be a link or a pipe.
	marker, err := os.OpenFile(filepath.Join(req.LocalDir, batchinit.EndedFile), os.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer func() { _ = marker.Close() }()
	exit := make([]byte, 2)
	n, _ := marker.ReadAt(exit, 0) // a pipe refuses this at once
	return string(exit[:n]) == "0"
}

// mayStore reports whether a run's files can be trusted. A program that fails on a dead card may have saved what it read from that card.
func (t *task) mayStore(ctx context.Context) bool {
	track := t.gpu.Load()
	if track == nil || t.onlyDelivers() {
		return true
	}
	if !t.signalled.Load() { // a stopped task has no time to wait
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(t.unstopped, cancel)()
		track.awaitVerdict(ctx)
	}
	return t.noteCardFault() == ""
}

// checkGPUs is mayStore for the copies that an attached `joule run` makes.
func (d *daemon) checkGPUs(ctx context.Context, id string) error {
	t, err := d.task(id)
	if err != nil || t.mayStore(ctx) {
		return err
	}
	return apiError(hostapi.ErrRefused, "the task's files aren't copied, because its GPU has failed")
}

// awaitVerdictOnCrash reads the cards of a task that has crashed. A program usually notices a card's death before the next poll does.
func (t *task) awaitVerdictOnCrash(p container.Proc) {
	track := t.gpu.Load()
	exit, err := p.Exit()
	if track == nil || err != nil || exit.Code == 0 && exit.Signal == 0 || t.signalled.Load() || t.isFinal() {
		return
	}
	track.awaitVerdict(t.d.ctx)
}

// awaitVerdict polls until the cards' verdicts are current, or the probe has had its time.
func (g *gpuTrack) awaitVerdict(ctx context.Context) {
	for began := time.Now(); g.cardFault() == ""; {
		isRead := g.poll(ctx, slowProbeWait)
		if isRead || time.Since(began) >= probeRestartWait || !machine.Sleep(ctx, inventoryRetry) {
			return
		}
	}
}

// noteCardFault returns the reason for the task's end if one of its cards has died under it, or "".
// It stores the reason, so that the next hostd reports the same end.
func (t *task) noteCardFault() string {
	track, stored := t.gpu.Load(), t.record().CardFault
	if track == nil || stored != "" || t.isFinal() {
		return stored
	}
	fault := track.cardFault()
	if fault == "" {
		return ""
	}
	t.log.Warn("a GPU of the task has died", "reason", fault)
	t.mu.Lock()
	t.rec.CardFault = fault // also if the disk is full
	t.mu.Unlock()
	if err := t.saveBy(func(*record) {}, statefile.Put); err != nil {
		t.log.Error("the GPU's fault can't be stored", "error", err)
	}
	return fault
}

// isFinal reports whether the task's last usage record is made. A card that dies later has nothing to do with its end.
func (t *task) isFinal() bool {
	t.meterMu.Lock()
	defer t.meterMu.Unlock()
	return t.final
}
