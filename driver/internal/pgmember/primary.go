package pgmember

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/dbstatus"
	"github.com/joulecloud/joule/internal/pgrules"
)

const (
	promotionPoll = 5 * time.Millisecond // a failover waits for this a few times
	settlePoll    = 20 * time.Millisecond
	sweepEvery    = 10 * time.Second
)

// primary is a member that holds the slot. It loses the slot only by being frozen and killed.
type primary struct {
	*supervisor
	quorum   pgrules.Quorum
	memo     pgrules.Memo // as the ledger has it
	password string       // that the role replicator has
	sweptAt  time.Time
}

// lead promotes the member, and then follows the rules of a primary.
func (s *supervisor) lead(ctx context.Context, facts pgrules.Facts) error {
	maxLag, err := s.db.value(ctx, "select pg_size_bytes("+literal(os.Getenv("MAX_LAG"))+")")
	if err != nil {
		return s.giveUp(ctx, fmt.Errorf("max_lag: %w", err))
	}
	p := &primary{supervisor: s, quorum: pgrules.Quorum{MaxLag: number(maxLag)}, sweptAt: time.Now()}
	if err := p.promote(ctx, facts); err != nil {
		return err
	}
	for {
		if err := p.maintain(ctx); err != nil {
			return err
		}
		pause, err := p.step(ctx)
		if err != nil {
			return err
		}
		if !machine.Sleep(ctx, pause) {
			return ctx.Err()
		}
	}
}

func (p *primary) promote(ctx context.Context, facts pgrules.Facts) error {
	p.quorum.Required = facts.FirstStandbys()
	if facts.Listed() {
		if err := update(filepath.Join(dataDir, lineageName), facts.Memo.Lineage); err != nil {
			return err
		}
	} else if err := errors.Join(write(copyFile, randomName()), newLineage(dataDir)); err != nil {
		return err // this is the first primary, or a forced one: no other copy's data continues in this one
	}
	// The others return to the memo once they are on the new timeline, so no two primaries pick the same one.
	if err := p.list(ctx, nil); err != nil {
		return err
	}
	err := p.config.change(func(in *configInputs) {
		in.required = p.quorum.Required
		in.isPrimary = true
	})
	if err != nil {
		return err
	}
	sql := ""
	for _, name := range p.quorum.Required {
		sql += fmt.Sprintf("select pg_create_physical_replication_slot(%s);", literal("copy_"+name))
	}
	if err := p.db.exec(ctx, sql+"select pg_promote(false)"); err != nil {
		return err
	}
	timeline, err := p.awaitTimeline(ctx)
	if err != nil {
		return err
	}
	if !facts.Listed() { // its data may have another password. Otherwise, clients needn't wait for this
		err = p.setPassword(ctx)
	}
	if err := errors.Join(err, os.Mkdir(filepath.Join(dataDir, alterSystemBlocker), 0o700)); err != nil {
		return err
	}
	if err := write(primaryFile, timeline); err != nil { // clients are let in from here on
		return err
	}
	// A standby asks whether it is connected, which only this role may see.
	err = p.db.exec(ctx, "set client_min_messages = warning; grant pg_read_all_stats to replicator")
	return errors.Join(err, archiveHistories())
}

// awaitTimeline waits for the end of the promotion, and returns the new timeline.
func (p *primary) awaitTimeline(ctx context.Context) (string, error) {
	var timeline string
	err := awaitWithSlot(ctx, "its promotion", func() (done bool, err error) {
		timeline, err = p.db.value(ctx, "select left(pg_walfile_name(pg_current_wal_lsn()), 8) where not pg_is_in_recovery()")
		return timeline != "", err
	})
	return timeline, err
}

// awaitWithSlot waits until done reports true or fails, for slotWaitMax at most. It counts its polls, because the time
// for which the host has frozen the member must not count.
func awaitWithSlot(ctx context.Context, what string, done func() (bool, error)) error {
	for range slotWaitMax / promotionPoll {
		finished, err := done()
		if finished || err != nil {
			return err
		}
		if !machine.Sleep(ctx, promotionPoll) {
			return ctx.Err()
		}
	}
	return fmt.Errorf("the primary has waited %v for %s", slotWaitMax, what)
}

// onPromote is the pool's on_promote command, for which clients wait.
func onPromote(ctx context.Context) error { return awaitPromotion(ctx, promotionPoll) }

func awaitPromotion(ctx context.Context, poll time.Duration) error {
	for !exists(primaryFile) {
		if !machine.Sleep(ctx, poll) {
			return ctx.Err()
		}
	}
	return nil
}

// list makes this copy and the standbys the only ones that may take over. It returns when the ledger has the change.
func (p *primary) list(ctx context.Context, standbys []string) error {
	p.memo = pgrules.Memo{Lineage: read(filepath.Join(dataDir, lineageName)), Copies: append([]string{read(copyFile)}, standbys...)}
	if err := write(nextMemoFile, p.memo.String()); err != nil {
		return err
	}
	return awaitWithSlot(ctx, "the pool's metadata", func() (bool, error) { return readMemo().String() == p.memo.String(), nil })
}

// sendersSQL returns the end of the WAL, and then a row for each sender. A copy that reports more than it was sent
// has diverged: its position is on an old timeline.
const sendersSQL = `select pg_current_wal_flush_lsn() - '0/0';
	select application_name, sync_priority, least(sent_lsn, flush_lsn, replay_lsn) - '0/0',
		slot_name = 'copy_' || application_name and application_name ~ '^[0-9a-f]{8}$' and replay_lsn <= sent_lsn and flush_lsn is not null
	from pg_stat_replication join pg_replication_slots on pid = active_pid where state = 'streaming' order by 1`

// step takes one step of the quorum's rules, and returns the pause before the next.
func (p *primary) step(ctx context.Context) (time.Duration, error) {
	rows, err := p.db.rows(ctx, sendersSQL)
	if err != nil {
		return 0, err
	}
	flushed := number(rows[0][0])
	var senders []pgrules.Sender
	for _, row := range rows[1:] {
		senders = append(senders, pgrules.Sender{Copy: row[0], Rank: int(number(row[1])), Replayed: number(row[2]), Valid: row[3] == "t"})
	}
	p.outruns.Store(p.quorum.OutrunsStandbys(flushed, senders, p.rules.Disk))

	step, standbys := p.quorum.Next(p.memo.Standbys(), flushed, senders)
	switch step {
	case pgrules.SetMemo:
		return 0, p.list(ctx, standbys)
	case pgrules.SetRequire:
		return 0, p.config.change(func(in *configInputs) { in.required = p.quorum.Required })
	case pgrules.Settling:
		return settlePoll, nil
	case pgrules.Blocked:
		p.say(dbstatus.Blocked, "primary; commits wait for a standby")
	case pgrules.Steady:
		p.say(dbstatus.Primary, "primary; commits wait for "+strings.Join(p.quorum.Required, " "))
	}
	return observeEvery, nil
}

// maintain applies changes of the job's variable, and drops the replication slots of copies that are gone.
func (p *primary) maintain(ctx context.Context) error {
	if err := p.setPassword(ctx); err != nil {
		return err
	}
	p.checkCollation(ctx)
	outdated, err := p.needsRestart(ctx)
	if err != nil {
		return err
	}
	if outdated {
		return p.restart(ctx)
	}
	if time.Since(p.sweptAt) > sweepEvery {
		p.sweptAt = time.Now()
		// This fails if a copy connects at that moment.
		_ = p.db.exec(ctx, fmt.Sprintf(`select pg_drop_replication_slot(slot_name) from pg_replication_slots
			where not active and slot_name ~ '^copy_' and strpos(%s, substr(slot_name, 6)) = 0`, literal(strings.Join(p.quorum.Required, " "))))
	}
	return nil
}

func (p *primary) setPassword(ctx context.Context) error {
	password := item("replication_password")
	if password == p.password || password == "" {
		return nil
	}
	p.password = password
	return p.db.exec(ctx, "alter role replicator password "+literal(password))
}

// restart restarts the server as a primary. The member keeps its slot, its timeline and its standbys.
func (p *primary) restart(ctx context.Context) error {
	p.say(dbstatus.Joining, "restarting for its new settings")
	checkpoint(ctx)
	if err := p.stopServer(); err != nil {
		return err
	}
	if err := p.startServer(ctx); err != nil {
		return err
	}
	if err := awaitWithSlot(ctx, "its restart", p.server.opened); err != nil {
		return err
	}
	p.isOpen = true
	return nil
}
