package pgmember

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/dbstatus"
)

const (
	backupEvery    = time.Hour
	fullEvery      = 7 * 24 * time.Hour
	backupRetry    = 20 * time.Second
	rehearseEvery  = 24 * time.Hour
	rehearsalPoll  = 15 * time.Second // until there is a backup
	rehearsalRetry = 15 * time.Minute // each attempt downloads the database
)

// keepBackups makes backups on the primary, and rehearses a restore on its first standby, until ctx ends.
func (s *supervisor) keepBackups(ctx context.Context) {
	nextRehearsal := time.Now().Add(rehearsalPoll)
	var schedule backupSchedule
	for bucket() != "" && machine.Sleep(ctx, time.Second) {
		if exists(primaryFile) {
			s.status.fault(dbstatus.FaultRehearsal, "", "")
			schedule.backUpIfDue(ctx)
		} else if time.Now().After(nextRehearsal) {
			nextRehearsal = time.Now().Add(s.rehearseIfDue(ctx))
		}
	}
}

// backupSchedule counts the backups that have failed in a row.
type backupSchedule struct{ failures int }

func (b *backupSchedule) backUpIfDue(ctx context.Context) {
	archiveWorks := exists(stanzaFile) && !exists(pushErrorFile)
	due := time.Since(moment(read(backupFile))) > backupEvery || exists(backupErrorFile)
	if !exists(gapFile) && (!archiveWorks || !due) { // after a drop, there may be no WAL that would show that it works again
		return
	}
	err := backUp(ctx)
	if err == nil || ctx.Err() != nil {
		b.failures = 0
		return
	}
	b.failures++
	if b.failures == 1 { // a restart or a backlog of WAL can make one fail
		log.Print("the backup failed, and is repeated: ", err)
		return
	}
	log.Print("the backup failed: ", errors.Join(err, write(backupErrorFile, err.Error())))
	machine.Sleep(ctx, backupRetry)
}

// rehearseIfDue returns the pause until it should be called again.
func (s *supervisor) rehearseIfDue(ctx context.Context) time.Duration {
	isFirstStandby := slices.Index(readMemo().Standbys(), read(copyFile)) == 0
	if !isFirstStandby || time.Since(moment(read(rehearsedFile))) < rehearseEvery {
		s.status.fault(dbstatus.FaultRehearsal, "", "")
		return rehearsalPoll
	}
	found, err := inventory(ctx, bucket())
	if err != nil || found.lastBackup.IsZero() || exists(gapFile) { // the primary reports these
		return rehearsalPoll
	}
	// In a process of its own, which gives way to the standby and ends when this member is promoted.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		_ = awaitPromotion(ctx, time.Second) // it fails only when ctx ends
		cancel()
	}()
	cmd := command(ctx, program, "rehearse")
	wait, err := start(cmd)
	if err == nil {
		_ = syscall.Setpriority(syscall.PRIO_PROCESS, cmd.Process.Pid, 10) // it may have ended
		err = wait()
	}
	if ctx.Err() != nil { // it may have been killed before it had cleaned up
		err = os.RemoveAll(rehearsalDir)
	}
	if err == nil {
		return rehearsalPoll
	}
	log.Print("the rehearsal of a restore failed: ", err)
	s.status.fault(dbstatus.FaultRehearsal, "the rehearsal of a restore failed", err.Error())
	return rehearsalRetry
}

// lock waits until no other process of the task holds the lock with that name.
func lock(ctx context.Context, name string) (unlock func(), _ error) {
	file, err := os.Create(runDir + "/" + name + ".lock")
	if err != nil {
		return nil, err
	}
	unlock = func() { _ = file.Close() } // nothing was written
	for {
		err := syscall.Flock(int(file.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return unlock, nil
		}
		if !errors.Is(err, syscall.EWOULDBLOCK) || !machine.Sleep(ctx, 100*time.Millisecond) {
			unlock()
			return nil, errors.Join(err, ctx.Err())
		}
	}
}

// backUp makes a full backup every week, and otherwise one of what has changed.
func backUp(ctx context.Context) error {
	unlock, err := lock(ctx, "backup")
	if err != nil {
		return err
	}
	defer unlock()
	if err := createStanza(ctx); err != nil { // first, since that fails while a backup runs
		return err
	}
	if !exists(backupFile) { // pgBackRest reads the timeline from the last checkpoint, which may be from before the promotion
		checkpoint(ctx)
	}
	began := time.Now()
	found, err := inventory(ctx, bucket())
	if err != nil {
		return err
	}
	kind := "incr"
	if time.Since(found.lastFull) > fullEvery {
		kind = "full"
	}
	if err := execute(backrest(ctx, bucket(), "backup", "--type="+kind, "--exclude="+gapName)); err != nil {
		return err
	}
	gap, err := os.Stat(gapFile)
	if err == nil && gap.ModTime().Before(began) { // a restore of this backup needs none of the dropped WAL
		if err := remove(gapFile); err != nil {
			return err
		}
	}
	return errors.Join(write(backupFile, timestamp(time.Now())), remove(backupErrorFile))
}

// clientsSQL selects the sessions of a database's users.
const clientsSQL = ` from pg_stat_activity where backend_type = 'client backend' and usename <> 'replicator'
	and (client_addr is not null or application_name = '` + connectName + `')`

// seal ends the sessions of a stopped database, and puts all of it into the bucket.
func seal(ctx context.Context) error {
	if !isStopped() {
		return errors.New("it isn't closed to clients")
	}
	db := localSession(runDir)
	defer db.close()
	if err := db.exec(ctx, "select pg_terminate_backend(pid, 5000)"+clientsSQL); err != nil || bucket() == "" {
		return err
	}
	if err := backUp(ctx); err != nil {
		return err
	}
	clients, err := db.value(ctx, "select count(*)"+clientsSQL)
	if err != nil {
		return err
	}
	if clients != "0" {
		return fmt.Errorf("%s clients are still connected", clients)
	}
	return flush(ctx)
}
