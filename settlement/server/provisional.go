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
	// provisionalCommitTimeout bounds one attempt to commit a host's batches.
	provisionalCommitTimeout = 5 * time.Second
)

// provisionalBatches are a host's latest provisional batches (rule U9). They outlast its
// session, and stay in memory until the ledger has their usage.
type provisionalBatches struct {
	host  ledger.Host
	timer *time.Timer // runs checkProvisional while there are batches

	mu sync.Mutex
	// batches has the newest first. The second one covers a lease whose regular record was lost
	// at the last checkpoint.
	batches [2]*joulev1.UsageBatch

	committing sync.Mutex
}

func (p *provisionalBatches) latest() [2]*joulev1.UsageBatch {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.batches
}

func (p *provisionalBatches) drop(b *joulev1.UsageBatch) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.batches[:], b); i >= 0 {
		p.batches[i] = nil
	}
}

// provisionalPeriod is the longest time between two regular records of a young lease. The half
// checkpoint allows for the host's jitter.
func (s *sessionServer) provisionalPeriod() time.Duration {
	return checkpointsPerCommit*s.cfg.Checkpoint + s.cfg.Checkpoint/2
}

// keepProvisional stores a batch unread. It ignores one that is too large for the host's open
// leases, so a host can't fill the server's memory.
func (s *sessionServer) keepProvisional(sess *session, b *joulev1.UsageBatch) {
	var host ledger.Host
	_ = s.node.ReadHere(func(l *ledger.Ledger) { host, _ = l.HostByID(sess.host.ID) }) // fails only while the node starts or stops
	records := min(int(host.OpenLeases), wire.ProvisionalRecordsMax)
	if len(b.Batch) > wire.BatchSize(0)+records*wire.RecordSizeMax || len(b.Signature) != len(wire.SignedBatch{}.Signature) {
		return
	}
	if sess.provisional == nil {
		sess.provisional = s.provisionalOf(sess.host)
	}
	p := sess.provisional
	p.mu.Lock()
	p.batches[1] = p.batches[0]
	p.batches[0] = &joulev1.UsageBatch{Batch: b.Batch, Signature: b.Signature} // without unknown fields
	p.mu.Unlock()
	p.timer.Reset(livelyFor(s.cfg.Heartbeat))
}

// provisionalOf returns a host's batches, which all its sessions share.
func (s *sessionServer) provisionalOf(host ledger.Host) *provisionalBatches {
	p := &provisionalBatches{host: host}
	p.timer = time.AfterFunc(time.Hour, func() { s.checkProvisional(p) })
	p.timer.Stop()
	shared, _ := s.provisional.LoadOrStore(host.ID, p)
	return shared.(*provisionalBatches)
}

// checkProvisional commits the batches of a host that this server no longer hears. A connected
// host sends regular records itself, however long they take, so a slow cluster gets no extra work.
func (s *sessionServer) checkProvisional(p *provisionalBatches) {
	if s.lifetime.Err() != nil {
		return
	}
	lively := livelyFor(s.cfg.Heartbeat)
	if s.sessions.silent(p.host.ID) >= lively {
		_ = s.commitProvisional(s.lifetime, p.host.ID) // the next check tries again
	}
	for _, b := range p.latest() {
		if b != nil && s.hasNewUsage(b) {
			p.timer.Reset(lively)
			return
		}
		p.drop(b)
	}
}

// commitBeforeClosing tries to commit a lease's provisional usage, which the closed lease would refuse.
func (s *sessionServer) commitBeforeClosing(ctx context.Context, id ledger.LeaseID) {
	var lease ledger.Lease
	_ = s.node.ReadHere(func(l *ledger.Ledger) { lease, _ = l.Lease(id) }) // the close reports what is wrong
	if err := s.commitProvisional(ctx, lease.Host); err != nil {
		s.log.LogAttrs(ctx, slog.LevelWarn, "closing a lease without its provisional usage", slog.Uint64("lease", uint64(id)), slog.Any("error", err))
	}
}

// commitProvisional tries to commit those of a host's batches that the ledger lacks. Several
// servers may do so at once, since a repeated record changes nothing (rule U3).
func (s *sessionServer) commitProvisional(ctx context.Context, host ledger.HostID) error {
	stored, ok := s.provisional.Load(host)
	if !ok {
		return nil
	}
	p := stored.(*provisionalBatches)
	p.committing.Lock()
	defer p.committing.Unlock()
	ctx, cancel := context.WithTimeout(ctx, provisionalCommitTimeout)
	defer cancel()
	for _, b := range p.latest() {
		if b == nil || !s.hasNewUsage(b) {
			continue
		}
		cmd, err := checkBatch(&p.host, b)
		if err != nil {
			s.log.LogAttrs(ctx, slog.LevelWarn, "provisional usage batch refused", slog.String("host", p.host.Name), slog.Any("error", err))
			p.drop(b)
			continue
		}
		if err := s.submitProvisional(ctx, cmd); err != nil {
			return err
		}
		p.drop(b)
	}
	return nil
}

// submitProvisional proposes a batch, within the same limit as regular batches.
func (s *sessionServer) submitProvisional(ctx context.Context, cmd *wire.SignedBatch) error {
	done, err := s.limiter.startBatch(len(cmd.Batch))
	if err != nil {
		return err
	}
	defer done()
	_, err = s.node.Submit(ctx, ledger.Envelope{Command: cmd})
	return err
}

// hasNewUsage reports whether a batch has a later record of an open lease than this server's ledger.
func (s *sessionServer) hasNewUsage(b *joulev1.UsageBatch) bool {
	var decoded ledger.UsageBatch
	if wire.DecodeBatch(b.Batch, &decoded) != nil {
		return false
	}
	isNew := true // unless the ledger can be read
	_ = s.node.ReadHere(func(l *ledger.Ledger) {
		isNew = slices.ContainsFunc(decoded.Records, func(r ledger.Record) bool {
			lease, ok := l.Lease(r.Lease)
			return ok && lease.Host == decoded.Host && lease.Reason == ledger.CloseNone && lease.LastSeq < r.Seq
		})
	})
	return isNew
}
