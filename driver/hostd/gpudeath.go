package hostd

import (
	"context"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/standby"
	"github.com/joulecloud/joule/driver/statefile"
)

// A task doesn't outlive its card. Its slot moves, and its end names the card, so that a run resumes elsewhere (rule H8).

const (
	// stuckWait is how long a killed task may hang in the card's driver before it counts as ended.
	stuckWait = 5 * time.Second
	// crashVerdictWait is how long the end of a task that has crashed waits for a probe that is slow or restarting.
	crashVerdictWait = 5 * time.Second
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
	req := t.record().Request
	if hasMarker(&req, batchinit.EndedFile) { // the command has ended, and its results need no card to be delivered
		return
	}
	// The slot moves first, because the kill may hang. But a fenced task keeps its slot until it has ended.
	if t.member.Load() != nil && !t.strict {
		t.report(func(m *standby.Member) { m.Ready, m.Ended = false, true })
	}
	t.d.wg.Go(func() { t.stop(unix.SIGKILL, 0) }) // given time, the program would save what it reads from a dead card
	if machine.Sleep(ctx, stuckWait) {
		close(t.stuck)
	}
}

// awaitVerdictOnCrash reads the cards of a task that has crashed. A program usually notices a card's death before the next poll does.
func (t *task) awaitVerdictOnCrash(p container.Proc) {
	track := t.gpu.Load()
	exit, err := p.Exit()
	if track == nil || err != nil || exit.Code == 0 && exit.Signal == 0 || t.signalled.Load() || t.isFinal() {
		return
	}
	ctx, cancel := context.WithTimeout(t.d.ctx, crashVerdictWait)
	defer cancel()
	for {
		isRead := track.poll(ctx, crashVerdictWait)
		if isRead || !machine.Sleep(ctx, inventoryRetry) {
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
