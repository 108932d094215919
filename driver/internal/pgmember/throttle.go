package pgmember

import (
	"context"
	"errors"
	"fmt"
	"log"
	"slices"
	"syscall"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/dbstatus"
	"github.com/joulecloud/joule/internal/pgrules"
)

const (
	pausePoll  = 50 * time.Millisecond
	pauseMax   = 500 * time.Millisecond // a paused process may hold a lock that others need
	faultAfter = 30 * time.Second       // for which WAL has waited when its error becomes a fault
	watchBytes = 64 << 10               // of new WAL, after which its writers are measured
)

// throttle keeps the bucket and a standby close behind the primary.
type throttle struct {
	status  *status
	outruns func() bool // reports whether the primary writes faster than its standbys replay
	began   time.Time
	db      *session
	backlog pgrules.Backlog

	tailSavedAt func() *time.Time
	writers     pgrules.Writers
	ownPID      int64 // of the session through which counterAt was found
	counterAt   int64 // see walCounterAddress
}

// throttle runs until ctx ends.
func (s *supervisor) throttle(ctx context.Context) {
	t := &throttle{status: s.status, outruns: s.outruns.Load, began: s.began, db: localSession(runDir), backlog: pgrules.Backlog{Disk: disk()}}
	t.tailSavedAt = s.tailSavedAt.Load
	defer t.db.close()
	repeat(ctx, func() error {
		behind, err := t.watchArchive()
		if behind || t.outruns() {
			return errors.Join(err, t.pauseWriters(ctx))
		}
		err = errors.Join(err, t.watchWriters(ctx, watchBytes))
		machine.Sleep(ctx, guardEvery)
		return err
	})
}

// watchArchive reports what the bucket lacks, and whether writers must pause for it.
func (t *throttle) watchArchive() (behind bool, _ error) {
	if bucket() == "" || !exists(primaryFile) {
		return false, nil
	}
	waiting, since, err := waitingSegments()
	if err != nil {
		return false, err
	}
	pushError := read(pushErrorFile)
	verdict := t.backlog.Next(time.Since(t.began).Milliseconds(), waiting, pushError != "")
	unsavedSince := since.Add(-archiveTimeout)
	if savedAt := t.tailSavedAt(); savedAt != nil && savedAt.Before(unsavedSince) {
		unsavedSince = *savedAt
	}
	if gap := moment(read(gapFile)); !gap.IsZero() {
		unsavedSince = gap
	}
	unsaved := time.Since(unsavedSince).Round(time.Second)
	t.status.change(func(m *dbstatus.Member) { m.Unsaved = unsaved })
	if unsaved < faultAfter {
		pushError = ""
	}
	t.status.fault(dbstatus.FaultArchive, "WAL isn't reaching the bucket", pushError)

	if verdict == pgrules.Drop {
		log.Printf("the bucket is unreachable, so %d segments of WAL are dropped to save the disk", len(waiting))
		return false, dropSegments(waiting, unsavedSince)
	}
	return verdict == pgrules.Pause, nil
}

// sessionsSQL returns the end of the WAL. If that is past a position, it also returns the processes that work for
// clients or for VACUUM.
const sessionsSQL = `select pg_current_wal_insert_lsn() - '0/0', pg_backend_pid();
	select pid, backend_xid is not null or pid in (select pid from pg_stat_progress_vacuum union select pid from pg_stat_progress_create_index)
	from pg_stat_activity where pg_current_wal_insert_lsn() - '0/0' > %d and datid is not null and application_name <> 'joule' order by pid`

// watchWriters measures how much WAL each session has written, once the WAL has grown by minBytes.
func (t *throttle) watchWriters(ctx context.Context, minBytes int64) error {
	if !exists(primaryFile) {
		return nil
	}
	rows, err := t.db.rows(ctx, fmt.Sprintf(sessionsSQL, t.writers.Position+minBytes))
	if err != nil {
		return err
	}
	position, ownPID := number(rows[0][0]), number(rows[0][1])
	if position <= t.writers.Position+minBytes {
		return nil
	}
	if ownPID != t.ownPID { // the server may have restarted
		t.ownPID = ownPID
		t.counterAt, err = walCounterAddress(ownPID)
	}
	var sessions []pgrules.Session
	for _, row := range rows[1:] {
		s := pgrules.Session{PID: number(row[0]), Writing: row[1] == "t"}
		s.Written, _ = walBytes(s.PID, t.counterAt) // it has ended, or the host forbids this. Its WAL is then unmeasured
		sessions = append(sessions, s)
	}
	t.writers.Observe(position, sessions)
	return err
}

// pauseWriters stops the heavy writers until the bucket and a standby have caught up, or for pauseMax. PostgreSQL itself
// has no way to slow a statement down.
func (t *throttle) pauseWriters(ctx context.Context) error {
	err := t.watchWriters(ctx, -1)
	var writers []int64
	if err == nil { // old process IDs may be in use again
		writers = t.writers.Heavy()
	}
	signal := func(sig syscall.Signal) {
		for _, pid := range writers {
			_ = syscall.Kill(int(pid), sig) // it may have ended
		}
	}
	ctx, cancel := context.WithTimeout(ctx, pauseMax)
	defer cancel()
	signal(syscall.SIGSTOP)
	defer signal(syscall.SIGCONT)
	for machine.Sleep(ctx, pausePoll) && len(writers) > 0 {
		behind, _ := t.watchArchive() // the next round reports an error
		if !behind && !t.outruns() {
			break
		}
		if t.othersAreBlocked(ctx, writers) { // a writer was stopped while it held one of PostgreSQL's internal locks
			signal(syscall.SIGCONT)
			machine.Sleep(ctx, 100*time.Microsecond)
			signal(syscall.SIGSTOP)
		}
	}
	return err
}

func (t *throttle) othersAreBlocked(ctx context.Context, paused []int64) bool {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), pauseMax) // this query may be blocked too
	defer cancel()
	rows, _ := t.db.rows(ctx, "select pid from pg_stat_activity where backend_type = 'client backend' and wait_event_type = 'LWLock'")
	return slices.ContainsFunc(rows, func(row []string) bool { return !slices.Contains(paused, number(row[0])) })
}
