package failover

import (
	"context"
	"crypto/rand"
	"log/slog"
	"time"

	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/witness"
)

// memoEvery is the least time between two changes of one pool's memo, after memoBurst quick
// ones. Each is an entry of the servers' log. A new holder's first change never waits, since a
// failover would wait with it.
const (
	memoEvery = 2 * time.Second
	memoBurst = 30
)

// commitMemo commits in the background the memo that a holder of the pool asks for, if any;
// mu is held. The holder goes on asking until it has the new version.
func (c *Controller) commitMemo(ctx context.Context, l *ledger.Ledger, p *pool, now time.Time) {
	for _, lease := range p.members {
		at, _ := l.Place(lease)
		if at.Slot == 0 || at.Suspended {
			continue
		}
		h, _ := c.d.Witness.LastReport(lease)
		if h.NextMemo == "" || h.Epoch != at.Epoch || h.MemoVersion != at.MemoVersion {
			continue
		}
		if p.memoBusy || at.Epoch <= p.memoEpoch && p.memoPaidAt.Sub(now) > (memoBurst-1)*memoEvery {
			p.due = earlier(p.due, now.Add(retryInterval))
			return
		}
		p.memoBusy, p.memoPaidAt = true, later(p.memoPaidAt, now).Add(memoEvery)
		p.memoEpoch = max(p.memoEpoch, at.Epoch)
		c.inFlight.Go(func() {
			c.submitMemo(ctx, &h)
			c.mu.Lock()
			defer c.mu.Unlock()
			p.memoBusy = false
		})
	}
}

func (c *Controller) submitMemo(ctx context.Context, h *witness.Heard) {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	res, err := c.d.Node.Submit(ctx, ledger.Envelope{Key: rand.Text(), Command: &ledger.SetMemo{Lease: h.Lease, Epoch: h.Epoch, After: h.MemoVersion, Text: h.NextMemo}})
	if err == nil {
		err = res.Err()
	}
	if err != nil {
		c.log.LogAttrs(ctx, slog.LevelInfo, "a pool's memo isn't changed", slog.Uint64("lease", uint64(h.Lease)), slog.Any("error", err))
		return
	}
	c.d.Notify(h.Host, witness.Place{Lease: h.Lease, Epoch: h.Epoch, Memo: ledger.Memo{Version: res.ID, Text: h.NextMemo}})
}
