package pgmember

import (
	"context"
	"errors"
	"log"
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
)

// throttle keeps the bucket and a standby close behind the primary.
type throttle struct {
	status  *status
	outruns func() bool // reports whether the primary writes faster than its standbys replay
	began   time.Time
	db      *session
	backlog pgrules.Backlog
}

// throttle runs until ctx ends.
func (s *supervisor) throttle(ctx context.Context) {
	t := &throttle{status: s.status, outruns: s.outruns.Load, began: s.began, db: localSession(runDir), backlog: pgrules.Backlog{Disk: disk()}}
	defer t.db.close()
	repeat(ctx, func() error {
		behind, err := t.watchArchive()
		if behind || t.outruns() {
			return errors.Join(err, t.pauseWriters(ctx))
		}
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

// writersSQL selects the processes that write WAL for clients, or for VACUUM.
const writersSQL = `select pid from pg_stat_activity where pid <> pg_backend_pid() and application_name <> 'joule'
	and (backend_xid is not null or pid in (select pid from pg_stat_progress_vacuum))`

// pauseWriters stops the writers until the bucket and a standby have caught up, or for pauseMax. PostgreSQL itself has
// no way to slow a statement down.
func (t *throttle) pauseWriters(ctx context.Context) error {
	writers, err := t.db.rows(ctx, writersSQL)
	signal := func(sig syscall.Signal) {
		for _, row := range writers {
			_ = syscall.Kill(int(number(row[0])), sig) // it may have ended
		}
	}
	signal(syscall.SIGSTOP)
	defer signal(syscall.SIGCONT)
	for range pauseMax / pausePoll {
		if !machine.Sleep(ctx, pausePoll) || len(writers) == 0 {
			break
		}
		behind, _ := t.watchArchive() // the next round reports an error
		if !behind && !t.outruns() {
			break
		}
	}
	return err
}
