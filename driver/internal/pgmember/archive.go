package pgmember

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

const (
	archiveTimeout = 4 * time.Second // for which a commit may wait until it is sent to the bucket
	standbyPoll    = 200 * time.Millisecond
	processesMax   = 4 // that transfer files at once
	pushRetry      = time.Second
	exitMissing    = 1 // of archive-get
)

// push is the archive_command. It returns when the file needn't be kept any longer.
//
// On a standby, it waits until the primary has archived the file. So a new primary still has what the former one
// didn't archive, and continues there.
func push(ctx context.Context, args []string) error {
	path := args[0]
	name := filepath.Base(path)
	for exists(filepath.Join(walStatusDir, name+".ready")) { // until the throttle drops it
		pause := standbyPoll
		timeline := read(primaryFile)
		if exists(standbySignal) && (isHistory(name) || name < read(archivedFile)) {
			return nil
		}
		if timeline != "" {
			err := pushFile(ctx, path, timeline)
			if err == nil {
				return remove(pushErrorFile)
			}
			if err := notePushError(err); err != nil {
				return err
			}
			pause = pushRetry
		}
		if serverStatus(dataDir) == "stopping" || !machine.Sleep(ctx, pause) {
			return fmt.Errorf("%w: %s stays for the next start", errAbort, name)
		}
	}
	return nil
}

func isHistory(name string) bool { return strings.HasSuffix(name, ".history") }

func pushFile(ctx context.Context, path, timeline string) error {
	const exitDiffers = 45 // the bucket has a file with that name and other content
	if err := createStanza(ctx); err != nil {
		return err
	}
	waiting, _, _ := waitingSegments() // pgBackRest reports an unreadable directory
	processes := fmt.Sprint("--process-max=", min(len(waiting)/2+1, processesMax))
	err := execute(backrest(ctx, bucket(), "archive-push", "--archive-async", "--archive-timeout=30", processes, path))
	if exitCode(err) == exitDiffers && filepath.Base(path) < timeline {
		return nil // the former primary's copy of a segment may end differently
	}
	return err
}

func notePushError(err error) error {
	if !exists(pushErrorFile) {
		log.Print("WAL isn't reaching the bucket: ", err)
	}
	return update(pushErrorFile, err.Error())
}

// archiveHistories queues the newest timelines' history files, of which a standby doesn't know whether they are archived.
func archiveHistories() error {
	const newest = 8
	if bucket() == "" {
		return nil
	}
	histories := timelineHistories()
	var errs []error
	for _, path := range histories[max(len(histories)-newest, 0):] {
		marker := filepath.Join(walStatusDir, filepath.Base(path))
		errs = append(errs, remove(marker+".done"), os.WriteFile(marker+".ready", nil, 0o600))
	}
	return errors.Join(errs...)
}

var waitingSegment = regexp.MustCompile(`^([0-9A-F]{24}(\.partial)?)\.ready$`)

// waitingSegments returns the segments that wait for the bucket, in order, and since when the first has. If none
// waits, that time is now.
func waitingSegments() (names []string, since time.Time, _ error) {
	since = time.Now()
	entries, err := os.ReadDir(walStatusDir)
	for _, entry := range entries {
		match := waitingSegment.FindStringSubmatch(entry.Name())
		if match == nil {
			continue
		}
		if len(names) == 0 {
			info, err := entry.Info()
			if err != nil { // it has just been archived
				continue
			}
			since = info.ModTime()
		}
		names = append(names, match[1])
	}
	return names, since, err
}

// dropSegments lets PostgreSQL delete segments that the bucket lacks. It first records since when commits are missing.
func dropSegments(names []string, since time.Time) error {
	if err := write(gapFile, timestamp(since)); err != nil {
		return err
	}
	var errs []error
	for _, name := range names {
		marker := filepath.Join(walStatusDir, name)
		errs = append(errs, os.Rename(marker+".ready", marker+".done"))
	}
	return errors.Join(errs...)
}

// flush returns when the bucket has every commit so far, and a later one.
func flush(ctx context.Context) error {
	db := localSession(runDir)
	defer db.close()
	if err := db.exec(ctx, "select pg_logical_emit_message(true, 'joule', '')"); err != nil {
		return err
	}
	segment, err := db.value(ctx, "select pg_walfile_name(pg_switch_wal() - 1)")
	if err != nil {
		return err
	}
	waiting, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	for exists(filepath.Join(walStatusDir, segment+".ready")) {
		if !machine.Sleep(waiting, 100*time.Millisecond) {
			return fmt.Errorf("WAL isn't reaching the bucket: %s", read(pushErrorFile))
		}
	}
	if exists(gapFile) {
		return backUp(ctx)
	}
	return nil
}

// errNotArchived is how get says that the WAL has ended.
var errNotArchived = errors.New("the bucket has no such file")

// get is the restore_command. Its arguments are the bucket's URL, the file's name and its destination.
func get(ctx context.Context, args []string) error {
	dir, err := os.Getwd() // the data's directory
	if err != nil {
		return fmt.Errorf("%w: %w", errAbort, err)
	}
	err = execute(backrestIn(ctx, args[0], dir, "archive-get", "--archive-async", "--archive-get-queue-max=16MB", "--process-max=2", args[1], args[2]))
	if exitCode(err) == exitMissing {
		err = errNotArchived
		if !isHistory(args[1]) {
			err = getTail(ctx, args[0], dir, args[1], args[2])
		}
	}
	if err == nil || errors.Is(err, errNotArchived) {
		return err
	}
	return fmt.Errorf("%w: %w", errAbort, err)
}
