package server

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/wire"
)

const (
	// checkpointsPerCommit is how many checkpoints of a young lease share one journal entry.
	checkpointsPerCommit = 4
	// provisionalCommitTimeout bounds the attempts to commit a silent host's batches. It outlasts an election.
	provisionalCommitTimeout = time.Minute
)

// provisionalBatches are a session's latest provisional batches (rule U9). They stay in memory,
// unread, until the host stops sending them or the session ends.
type provisionalBatches struct {
	mu sync.Mutex
	// batches has the newest first. The second one covers a lease whose regular record was lost
	// at the last checkpoint.
	batches [2]*joulev1.UsageBatch
	timer   *time.Timer
}

// take returns the batches and forgets them.
func (p *provisionalBatches) take() [2]*joulev1.UsageBatch {
	p.mu.Lock()
	defer p.mu.Unlock()
	batches := p.batches
	clear(p.batches[:])
	return batches
}

// expire commits the batches without waiting for the timer.
func (p *provisionalBatches) expire() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.batches[0] != nil {
		p.timer.Reset(0)
	}
}

// provisionalPeriod is the longest time between two regular records of a young lease. The half
// checkpoint allows for the host's jitter.
func (s *sessionServer) provisionalPeriod() time.Duration {
	return checkpointsPerCommit*s.cfg.Checkpoint + s.cfg.Checkpoint/2
}

// keepProvisional stores a batch, and postpones the commit.
func (s *sessionServer) keepProvisional(sess *session, b *joulev1.UsageBatch) error {
	if size := len(b.Batch) + len(b.Signature); size > wire.ProvisionalBytesMax {
		return invalid("provisional_batch: at most %d bytes, got %d", wire.ProvisionalBytesMax, size)
	}
	p := &sess.provisional
	p.mu.Lock()
	defer p.mu.Unlock()
	p.batches[1] = p.batches[0]
	p.batches[0] = &joulev1.UsageBatch{Batch: b.Batch, Signature: b.Signature} // without unknown fields
	if p.timer == nil {
		p.timer = time.AfterFunc(s.provisionalPeriod(), func() { s.commitProvisional(sess) })
		return nil
	}
	p.timer.Reset(s.provisionalPeriod())
	return nil
}

// commitProvisional commits those of a session's batches that the ledger still lacks. Every
// server that the host was connected to does so, and a repeated record changes nothing (rule U3).
func (s *sessionServer) commitProvisional(sess *session) {
	ctx, cancel := context.WithTimeout(s.lifetime, provisionalCommitTimeout)
	defer cancel()
	for _, b := range sess.provisional.take() {
		if b == nil {
			return
		}
		err := s.commitIfNew(ctx, sess, b)
		if err != nil && s.lifetime.Err() == nil {
			s.log.LogAttrs(ctx, slog.LevelWarn, "provisional usage batch not committed",
				slog.String("host", sess.host.Name), slog.Any("error", err))
		}
	}
}

// commitIfNew tries to commit a batch until the ledger has its usage, or ctx ends.
func (s *sessionServer) commitIfNew(ctx context.Context, sess *session, b *joulev1.UsageBatch) error {
	var decoded ledger.UsageBatch
	if err := wire.DecodeBatch(b.Batch, &decoded); err != nil {
		return err
	}
	for ctx.Err() == nil && s.hasNewUsage(&decoded) {
		cmd, err := checkBatch(sess, b)
		if err != nil {
			return err
		}
		res, err := s.node.Submit(ctx, ledger.Envelope{Command: cmd})
		if err == nil {
			return res.Err()
		}
		select {
		case <-ctx.Done():
		case <-time.After(retryBatch):
		}
	}
	return ctx.Err()
}

// hasNewUsage reports whether a batch has a later record than this server's ledger for one of the host's open leases.
func (s *sessionServer) hasNewUsage(b *ledger.UsageBatch) bool {
	isNew := false
	_ = s.node.ReadHere(func(l *ledger.Ledger) { // fails only while the node starts or stops
		isNew = slices.ContainsFunc(b.Records, func(r ledger.Record) bool {
			lease, ok := l.Lease(r.Lease)
			return ok && lease.Host == b.Host && lease.Reason == ledger.CloseNone && lease.LastSeq < r.Seq
		})
	})
	return isNew
}
