package hostd

import (
	"context"
	"fmt"
	"time"

	"github.com/joulecloud/joule/driver/container"
	"github.com/joulecloud/joule/driver/statefile"
)

// reconcilePromotion runs the on_promote command of a task that has a slot and is ready. Relays let
// nobody in until it has succeeded; if it fails, the task is stopped and the slot moves on.
// It returns when to call it again.
func (t *task) reconcilePromotion(p container.Proc, m *member) time.Duration {
	args := t.pool.PromoteCommand()
	select {
	case err := <-m.promotion:
		if m.promotedAfter == m.past.Load() { // else it was for a slot that is gone
			if err == nil {
				err = t.setPromoted(m, true)
			}
			if err != nil && t.d.ctx.Err() == nil {
				t.stopSoon(fmt.Sprintf("stopped: pool.on_promote: %s: %v", args[0], err))
				return reconcileIdle
			}
		}
		m.promotion = nil
	default:
	}
	if args == nil || m.promotion != nil || m.promoted.Load() || m.active.Load() <= m.past.Load() || !t.record().Ready {
		return reconcileIdle
	}
	done := make(chan error, 1)
	m.promotion, m.promotedAfter = done, m.past.Load()
	t.d.wg.Go(func() {
		limit := t.rollout().Start
		ctx, cancel := context.WithTimeoutCause(t.d.ctx, limit, fmt.Errorf("it hasn't ended within %v, the job's healthy_deadline", limit))
		defer cancel()
		done <- container.Run(ctx, p.Spec(), args)
		m.wake()
	})
	return reconcileIdle
}

func (t *task) setPromoted(m *member, promoted bool) error {
	if m.promoted.Load() == promoted {
		return nil
	}
	// The result is stored before relays let users in. Otherwise the next hostd would shut those users out again, and repeat
	// the command.
	if err := t.saveBy(func(r *record) { r.Promoted = promoted }, statefile.Put); err != nil {
		return err
	}
	m.promoted.Store(promoted)
	t.publishService()
	return nil
}
