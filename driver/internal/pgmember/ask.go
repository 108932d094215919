package pgmember

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/pgrules"
)

const (
	askEvery    = 500 * time.Millisecond
	askIdle     = 5 * time.Second // while the answer is unlikely to change. Questions are most of an idle standby's traffic
	askLimit    = 5 * time.Second
	bucketEvery = 2 * time.Second // while there is no primary
)

// answer is pgrules.Answer, with what a standby must know of the primary's archive.
type answer struct {
	pgrules.Answer
	askedAt  time.Time
	archived string // for archivedFile
	gap      string // for gapFile
	waiting  bool   // a segment waits for the bucket
}

// askPrimary delivers one answer after the other, until ctx ends.
func (s *supervisor) askPrimary(ctx context.Context, answers chan<- answer) {
	db := replicationSession()
	defer db.close()
	for {
		pause := askEvery
		a := ask(ctx, db)
		if a.Outcome == pgrules.Unreachable && mayNeedBackup() {
			addArchive(ctx, &a.Answer)
			pause = bucketEvery
		}
		select {
		case answers <- a:
		case <-ctx.Done():
		}
		machine.Sleep(ctx, pause)
		for ctx.Err() == nil && s.isCurrent(a) {
			machine.Sleep(ctx, askEvery)
		}
		if ctx.Err() != nil {
			return
		}
	}
}

// isCurrent reports whether an answer still holds: all was well, and this copy has only streamed within the same segment.
func (s *supervisor) isCurrent(a answer) bool {
	streamed := s.streamed.Load()
	sameSegment := streamed != 0 && streamed/pgrules.SegmentBytes == a.Flushed/pgrules.SegmentBytes
	return sameSegment && a.Connected && !a.waiting && a.gap == "" && time.Since(a.askedAt) < askIdle
}

// replicationSession returns a session with the primary that takes none of the clients' connections.
func replicationSession() *session {
	const options = "-c search_path=pg_catalog -c statement_timeout=0 -c idle_session_timeout=10s"
	return &session{conninfo: fmt.Sprintf("%s dbname=postgres replication=database application_name=joule options='%s'", primaryConninfo(), options)}
}

// askSQL takes the copy's name. It also makes sure that the copy has a replication slot. The position is read before
// the waiting segments are, so that a segment which is just being finished doesn't count as archived.
const askSQL = `select current_setting('server_version_num')::int / 10000, lsn - '0/0', pg_walfile_name(lsn) from pg_current_wal_flush_lsn() lsn;
	select exists (select from pg_stat_replication where application_name = '%[1]s' and state in ('catchup', 'streaming') and replay_lsn <= sent_lsn),
		encode(pg_read_binary_file('` + gapName + `', 0, 32, true), 'escape'),
		left(oldest, 24), floor(extract(epoch from (pg_stat_file('pg_wal/archive_status/' || oldest, true)).modification))
	from (select min(name collate "C") oldest from pg_ls_dir('pg_wal/archive_status', true, false) name where name ~ '^[0-9A-F]{24}\.ready$') waiting;
	select pg_create_physical_replication_slot('copy_%[1]s') where not exists (select from pg_replication_slots where slot_name = 'copy_%[1]s')`

func ask(ctx context.Context, db *session) answer {
	const invalidPassword = "28P01"
	a := answer{askedAt: time.Now()}
	ctx, cancel := context.WithTimeout(ctx, askLimit)
	defer cancel()
	rows, err := db.rows(ctx, fmt.Sprintf(askSQL, read(copyFile)))
	if err != nil {
		a.Outcome = pgrules.Unreachable
		a.Error = strings.TrimSpace(err.Error()[strings.LastIndex(err.Error(), ": ")+1:])
		if errors.Is(err, context.DeadlineExceeded) {
			a.Error = "no answer"
		}
		refusal, refused := errors.AsType[*pgconn.PgError](err)
		if refused && refusal.Code == invalidPassword {
			a.Outcome = pgrules.WrongPassword
		}
		return a
	}
	a.Version, a.Flushed, a.archived = int(number(rows[0][0])), number(rows[0][1]), rows[0][2]
	a.Connected, a.gap = rows[1][0] == "t", strings.TrimSpace(rows[1][1])
	oldest, waitsSince := rows[1][2], moment(rows[1][3])
	if oldest == "" {
		return a
	}
	a.archived, a.waiting = min(a.archived, oldest), true
	if a.gap == "" && !waitsSince.IsZero() && !couldArchive(oldest) { // this copy is newer than that segment
		a.gap = timestamp(waitsSince.Add(-archiveTimeout))
	}
	return a
}

// couldArchive reports whether this copy would archive a segment if it were promoted.
func couldArchive(segment string) bool {
	return exists(filepath.Join(walDir, segment)) && !exists(filepath.Join(walStatusDir, segment+".done"))
}

// mayNeedBackup reports whether this member would have to restore the backup if the primary were gone.
func mayNeedBackup() bool {
	memo := readMemo()
	return bucket() != "" && memo.Lineage != "" && !slices.Contains(memo.Copies, read(copyFile))
}

func addArchive(ctx context.Context, a *pgrules.Answer) {
	found, err := inventory(ctx, bucket())
	pieces := ""
	if err == nil {
		pieces, err = listTail(ctx, bucket(), found)
	}
	switch {
	case err != nil:
		a.Outcome = pgrules.BucketUnreadable
		a.Error = err.Error()
	case !found.lastBackup.IsZero():
		a.Archive = found.lastSegment + pieces
	}
}
