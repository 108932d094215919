package pgmember

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/dbstatus"
	"github.com/joulecloud/joule/internal/pgrules"
)

func (s *supervisor) sayRestoring(text string) { s.say(dbstatus.Restoring, text) }

// recovery is a server that has replayed the backups in a repository.
type recovery struct {
	*server
	socketDir  string
	lastCommit time.Time // or the backup's time, if it has replayed no commit
	hasGap     bool      // the repository has later WAL, which it couldn't reach
}

// replay restores the backups in a repository into dir, as of a time; "": as of their end. It leaves the server running.
func replay(ctx context.Context, repository, until, dir string, settings ...string) (*recovery, error) {
	found, err := inventory(ctx, repository)
	if err != nil {
		return nil, err
	}
	if err := download(ctx, repository, until, dir); err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(backrestDir(dir)) }() // pgBackRest may still be fetching WAL into it
	settings = append(settings, restoreCommand(repository))
	r := &recovery{}
	if until != "" {
		r.server, r.socketDir, err = startAside(ctx, dir, append(settings, "recovery_target_time="+until, "recovery_target_action=promote")...)
		if err == nil {
			return r, nil
		}
	}
	// PostgreSQL also fails if the WAL ends before the time, as that of a stopped database does. Its end is then right.
	targetErr := err
	r.server, r.socketDir, err = startAside(ctx, dir, settings...)
	if err != nil {
		return nil, err
	}
	passed, err := r.inspect(ctx, found, until)
	switch {
	case err != nil:
	case passed:
		err = targetErr
	case r.hasGap && (until != "" || dir == rehearsalDir): // for lost copies, any data is better than none
		err = errors.New("the archived WAL has a gap")
	}
	if err != nil {
		r.stop(stopImmediately, quitLimit)
		return nil, err
	}
	return r, nil
}

func restoreCommand(repository string) string {
	return fmt.Sprintf("restore_command=%s pgbackrest-get %s %%f %%p", program, repository)
}

// download restores the files of the last backup before a time.
func download(ctx context.Context, repository, until, dir string) error {
	if err := errors.Join(os.RemoveAll(dir), os.RemoveAll(backrestDir(dir)), os.Mkdir(dir, 0o700)); err != nil {
		return err
	}
	args := []string{"restore", fmt.Sprint("--process-max=", processesMax)}
	if until != "" {
		args = append(args, "--type=time", "--target="+until)
	}
	if err := execute(backrestIn(ctx, repository, dir, args...)); err != nil {
		return err
	}
	return forgetAlterSystem(dir) // pgBackRest has put its own recovery settings there
}

// inspect finds out how far the server has replayed the WAL, and reports whether that is after the time.
func (r *recovery) inspect(ctx context.Context, found contents, until string) (passed bool, _ error) {
	db := localSession(r.socketDir)
	defer db.close()
	rows, err := db.rows(ctx, fmt.Sprintf(`select pg_last_wal_replay_lsn() - '0/0', floor(extract(epoch from at)), at > nullif(%s, '')::timestamptz
		from pg_last_xact_replay_timestamp() at`, literal(until)))
	if err != nil {
		return false, err
	}
	r.lastCommit = moment(rows[0][1])
	if r.lastCommit.IsZero() {
		r.lastCommit = found.lastBackup
	}
	// The last segments may hold only the beginning of a large record.
	r.hasGap = number(rows[0][0])+2*pgrules.SegmentBytes < segmentStart(found.lastSegment)
	return rows[0][2] == "t", nil
}

// segmentStart returns the position at which the segment with that name begins.
func segmentStart(name string) int64 {
	if len(name) != 24 {
		return 0
	}
	high, _ := strconv.ParseInt(name[8:16], 16, 64) // pgBackRest lists only valid names
	low, _ := strconv.ParseInt(name[16:], 16, 64)
	return high<<32 + low*pgrules.SegmentBytes
}

// keepWAL has no archive_command, so the WAL of a new timeline waits until this member is the primary.
var keepWAL = []string{"archive_mode=on", "archive_command="}

// restoreNew restores the backups into newDir, and stops the server.
func restoreNew(ctx context.Context, repository, until string) (*recovery, error) {
	r, err := replay(ctx, repository, until, newDir, keepWAL...)
	if err != nil {
		return nil, fmt.Errorf("the restore failed: %w", err)
	}
	if repository != bucket() { // for lost copies, any data is better than none
		err = r.ensureOpens(ctx, repository, until)
	}
	if err != nil {
		r.stop(stopImmediately, quitLimit)
		return nil, fmt.Errorf("the restore failed: %w", err)
	}
	r.stop(stopCleanly, stopLimit)
	return r, nil
}

var errNoRoom = errors.New("the host has no room for a second copy")

// rehearse restores the backup beside this copy, and reads every table.
func rehearse(ctx context.Context) (err error) {
	unlock, err := lock(ctx, "rehearsal")
	if err != nil {
		return err
	}
	defer unlock()
	if err := os.RemoveAll(rehearsalDir); err != nil {
		return err
	}
	used, err := measure(ctx)
	if err != nil {
		return err
	}
	if !disk().FitsSecondCopy(used) {
		return errNoRoom
	}
	// The database may grow meanwhile, and the rehearsal with it.
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { cancel(awaitNoRoom(ctx)) }()
	defer func() {
		if err != nil && ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		err = errors.Join(err, os.RemoveAll(rehearsalDir))
	}()
	r, err := replay(ctx, bucket(), "", rehearsalDir, "fsync=off")
	if err != nil {
		return err
	}
	defer r.stop(stopImmediately, quitLimit)
	if err := execute(client(ctx, r.socketDir, "pg_dumpall", "--file=/dev/null", "--no-sync", lockWaitOption)); err != nil {
		return err
	}
	return write(rehearsedFile, timestamp(time.Now()))
}

// awaitNoRoom returns errNoRoom when the member nears its host's limit.
func awaitNoRoom(ctx context.Context) error {
	for {
		began := time.Now()
		used, err := measure(ctx)
		if err == nil && !disk().HostHasRoom(used, 0) {
			return errNoRoom
		}
		if !machine.Sleep(ctx, max(250*time.Millisecond, 5*time.Since(began))) {
			return ctx.Err()
		}
	}
}
