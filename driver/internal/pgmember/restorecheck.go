package pgmember

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"strings"
)

// ensureOpens checks that the restored databases can be opened, and restores them again if that helps.
func (r *recovery) ensureOpens(ctx context.Context, repository, until string) error {
	err := r.openDatabases(ctx, "true")
	if err == nil {
		return nil
	}
	log.Print("the restore is repeated up to its last commit: ", err)
	if err := r.returnToLastCommit(ctx, repository, until); err != nil {
		return err
	}
	// Another database may be what is left of a DROP DATABASE that was interrupted long before.
	if err := r.openDatabases(ctx, "datname = 'app'"); err != nil {
		return fmt.Errorf("%w. Restore an earlier time", err)
	}
	return nil
}

// openDatabases connects to each database that meets a condition.
func (r *recovery) openDatabases(ctx context.Context, condition string) error {
	db := localSession(r.socketDir)
	defer db.close()
	names, err := db.rows(ctx, "select datname from pg_database where datallowconn and "+condition)
	for _, name := range names {
		other := databaseSession(r.socketDir, name[0])
		err = errors.Join(err, other.exec(ctx, "select count(*) from pg_class"))
		other.close()
	}
	return err
}

// returnToLastCommit replaces the server with one that has replayed nothing after the last commit. A recovery to a time
// goes on until the next commit, and DROP DATABASE deletes the files before it commits.
func (r *recovery) returnToLastCommit(ctx context.Context, repository, until string) error {
	lastCommit, err := r.value(ctx, "select pg_last_xact_replay_timestamp()")
	if err != nil {
		return err
	}
	if lastCommit == "" {
		return r.replayAgain(ctx, repository, until, "recovery_target=immediate")
	}
	// PostgreSQL shows the commit's position only by stopping just before it.
	err = r.replayAgain(ctx, repository, until, "recovery_target_time="+lastCommit, "recovery_target_inclusive=off")
	if err != nil && strings.Contains(err.Error(), "before consistent recovery point") { // it was made during the backup
		return r.replayAgain(ctx, repository, until, "recovery_target=immediate")
	}
	if err != nil {
		return err
	}
	position, err := r.value(ctx, "select pg_last_wal_replay_lsn()")
	if err != nil {
		return err
	}
	return r.replayAgain(ctx, repository, until, "recovery_target_lsn="+position)
}

func (r *recovery) value(ctx context.Context, sql string) (string, error) {
	db := localSession(r.socketDir)
	defer db.close()
	return db.value(ctx, sql)
}

// replayAgain restores the same backup into newDir, up to another target.
func (r *recovery) replayAgain(ctx context.Context, repository, until string, target ...string) error {
	r.stop(stopImmediately, quitLimit)
	if err := download(ctx, repository, until, newDir); err != nil {
		return err
	}
	defer func() { _ = os.RemoveAll(backrestDir(newDir)) }() // pgBackRest may still be fetching WAL into it
	settings := slices.Concat(keepWAL, target, []string{restoreCommand(repository), "recovery_target_action=promote"})
	started, _, err := startAside(ctx, newDir, settings...)
	if err == nil {
		r.server = started
	}
	return err
}
