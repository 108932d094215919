package pgmember

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/pgrules"
)

// create makes the first copy of a database.
func (s *supervisor) create(ctx context.Context) error {
	source, until := os.Getenv("SOURCE"), os.Getenv("SOURCE_TIME")
	if bucket() != "" {
		found, err := inventory(ctx, bucket())
		if err != nil {
			return fmt.Errorf("the bucket can't be read: %w", err)
		}
		if !found.lastBackup.IsZero() {
			source, until = bucket(), ""
		}
	}
	if source != "" {
		s.sayRestoring("restoring the backup")
		r, err := restoreNew(ctx, source, until)
		if err == nil && r.hasGap {
			err = noteLoss(r.lastCommit, time.Unix(0, 0))
		}
		if err != nil {
			return err
		}
		return move(newDir, dataDir)
	}

	from := os.Getenv("IMPORT_FROM")
	if err := initialize(ctx, from); err != nil {
		return fmt.Errorf("the database can't be created: %w", err)
	}
	if from != "" {
		s.sayRestoring("importing " + from)
		if err := importCluster(ctx, from); err != nil {
			return fmt.Errorf("the import failed: %w", err)
		}
	}
	if err := newLineage(newDir); err != nil {
		return err
	}
	return move(newDir, dataDir)
}

// replicatorSQL makes the role of the members, with the rights that pg_rewind needs. It must be one line.
const replicatorSQL = "create role replicator login replication in role pg_checkpoint; " +
	"grant execute on function pg_ls_dir(text, bool, bool), pg_stat_file(text, bool), pg_read_binary_file(text), " +
	"pg_read_binary_file(text, bigint, bigint, bool) to replicator\n"

// initialize makes an empty database in newDir. It treats text like the server at a host; "": like the stock image.
func initialize(ctx context.Context, like string) error {
	err := os.RemoveAll(newDir)
	rules := stockRules()
	if err == nil && like != "" {
		rules, err = rulesOf(ctx, like)
	}
	if err != nil {
		return err
	}
	if err := rules.initdb(ctx); err != nil {
		return err
	}
	single := command(ctx, "postgres", "--single", "-D", newDir, "-c", "exit_on_error=on", "postgres")
	single.Stdin = strings.NewReader(replicatorSQL)
	return execute(single)
}

// restoreBackup replaces this copy with the backup, because no copy with every commit is left.
func (s *supervisor) restoreBackup(ctx context.Context, facts pgrules.Facts) error {
	if err := errors.Join(s.stopServer(), makeRoom(ctx, false)); err != nil {
		return err
	}
	r, err := restoreNew(ctx, bucket(), "")
	if err != nil {
		return err
	}
	if !facts.WasSealed() {
		missed := s.began.Add(time.Duration(s.rules.SilentSinceMs()) * time.Millisecond)
		if err := noteLoss(r.lastCommit, missed); err != nil {
			return err
		}
	}
	return replaceData(true)
}

// noteLoss records a restore that may lack commits, for an alert.
func noteLoss(lastCommit, missed time.Time) error {
	return write(restoredFile, timestamp(time.Now())+" "+timestamp(lastCommit)+" "+timestamp(missed))
}

// clone replaces this copy with one of the primary.
func clone(ctx context.Context, facts pgrules.Facts) error {
	if err := errors.Join(os.RemoveAll(newDir), makeRoom(ctx, facts.Lineage == facts.Memo.Lineage)); err != nil {
		return err
	}
	err := execute(command(ctx, "pg_basebackup", "-w", "-d", libpqConninfo(), "-D", newDir, "-c", "fast"))
	if err != nil {
		return errors.Join(err, os.RemoveAll(newDir))
	}
	return replaceData(read(filepath.Join(newDir, lineageName)) != facts.Lineage)
}

// makeRoom deletes this copy if the host may have no room for its replacement beside it, and the primary has its commits.
func makeRoom(ctx context.Context, redundant bool) error {
	used, err := measure(ctx)
	switch {
	case err != nil, !exists(dataDir), disk().HostHasRoom(used, disk().Budget()):
		return err
	case !redundant && disk().FitsSecondCopy(used):
		return nil
	case !redundant:
		return fmt.Errorf("the host has no room beside %s, which may have commits of its own", dataDir)
	}
	if err := write(copyFile, randomName()); err != nil {
		return err
	}
	if err := move(dataDir, oldDir); err != nil {
		return err
	}
	return os.RemoveAll(oldDir)
}

// replaceData makes newDir this member's copy, under a new name. Data that may have commits of its own is kept.
func replaceData(keepOld bool) error {
	if err := write(copyFile, randomName()); err != nil {
		return err
	}
	aside := oldDir
	if keepOld {
		aside = homeDir + "/abandoned-" + timestamp(time.Now())
	}
	if exists(dataDir) {
		if err := move(dataDir, aside); err != nil {
			return err
		}
	}
	if err := move(newDir, dataDir); err != nil {
		return err
	}
	return os.RemoveAll(oldDir)
}

// rewind undoes the WAL that the primary never got. If pg_rewind fails, the member is left without data.
func (s *supervisor) rewind(ctx context.Context) error {
	primary := replicationSession()
	defer primary.close()
	if err := primary.exec(ctx, "checkpoint"); err != nil { // pg_rewind reads the timeline from the last one
		return err
	}
	if err := errors.Join(s.stopServer(), os.RemoveAll(newDir), renameCopy()); err != nil {
		return err
	}
	if err := move(dataDir, newDir); err != nil { // half a rewind is no database
		return err
	}
	cmd := command(ctx, "pg_rewind", "-D", newDir, "--source-server="+libpqConninfo())
	cmd.Stderr = os.Stderr
	if err := execute(cmd); err != nil {
		return errors.Join(err, os.RemoveAll(newDir))
	}
	return move(newDir, dataDir)
}

// prepareStandby makes the data start as a standby, whatever it was before.
func prepareStandby() error {
	errs := []error{forgetAlterSystem(dataDir), write(standbySignal, "")}
	slots, _ := filepath.Glob(dataDir + "/pg_replslot/*") // the patterns are valid
	for _, slot := range slots {
		errs = append(errs, os.RemoveAll(slot))
	}
	// Recovery must not aim at a timeline that this copy has heard of and never reached.
	for _, history := range slices.Backward(timelineHistories()) {
		segments, _ := filepath.Glob(strings.TrimSuffix(history, ".history") + strings.Repeat("?", 16))
		if len(segments) > 0 {
			break
		}
		errs = append(errs, os.Remove(history))
	}
	return errors.Join(errs...)
}

// timelineHistories returns the paths of the timelines' history files, the oldest first.
func timelineHistories() []string {
	paths, _ := filepath.Glob(walDir + "/*.history") // the pattern is valid
	return paths
}
