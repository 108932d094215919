package pgmember

import (
	"context"
	"errors"
	"log"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/joulecloud/joule/driver/diskuse"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/dbstatus"
	"github.com/joulecloud/joule/internal/pgrules"
)

const (
	guardEvery   = 100 * time.Millisecond
	refreshEvery = 500 * time.Millisecond
	measureEvery = 2 * time.Second
	cancelWait   = 3 * time.Second // for a cancelled statement to delete its files
)

// guard keeps a member within its disk budget, and its configuration current.
type guard struct {
	status *status
	config *config
	disk   pgrules.Disk

	refreshedAt time.Time
	level       pgrules.Level
	used        pgrules.Usage
	measuredAt  time.Time
	measureTook time.Duration
	cancelledAt time.Time // zero while the disk is below the level Critical

	checkpointing atomic.Bool
}

// guard runs until ctx ends.
func (s *supervisor) guard(ctx context.Context) {
	g := &guard{status: s.status, config: s.config, disk: disk()}
	repeat(ctx, func() error {
		err := errors.Join(g.refresh(ctx), g.watchDisk(ctx))
		machine.Sleep(ctx, guardEvery)
		return err
	})
}

// repeat calls step until ctx ends. It logs an error unless it is the same as the last one.
func repeat(ctx context.Context, step func() error) {
	lastError := ""
	for ctx.Err() == nil {
		err := step()
		if err != nil && ctx.Err() == nil && err.Error() != lastError {
			lastError = err.Error()
			log.Print(err)
		}
	}
}

// refresh takes in what other processes have changed.
func (g *guard) refresh(ctx context.Context) error {
	if time.Since(g.refreshedAt) < refreshEvery {
		return nil
	}
	g.refreshedAt = time.Now()
	restored := append(strings.Fields(read(restoredFile)), "", "", "")
	g.status.change(func(m *dbstatus.Member) {
		m.HasBucket = bucket() != "" && exists(primaryFile)
		m.Backup = moment(read(backupFile))
		m.Rehearsed = moment(read(rehearsedFile))
		m.Restored, m.RestoredTo, m.Missed = moment(restored[0]), moment(restored[1]), moment(restored[2])
	})
	g.status.fault(dbstatus.FaultBackup, "the backup failed", read(backupErrorFile))
	return g.config.refresh(ctx)
}

// measure returns what the member holds of the disk, counted as the host counts it.
func measure(ctx context.Context) (pgrules.Usage, error) {
	var errs []error
	size := func(dirs ...string) int64 {
		var meter diskuse.Meter
		for _, dir := range dirs {
			errs = append(errs, meter.Tree(ctx, dir))
		}
		return meter.Bytes
	}
	abandoned, _ := filepath.Glob(homeDir + "/abandoned-*") // the pattern is valid
	temporary := size(dataDir + "/base/pgsql_tmp")
	used := pgrules.Usage{WAL: size(walDir), Other: size(logsDir) + temporary, Spare: size(append(abandoned, newDir, oldDir, rehearsalDir)...)}
	entries, _ := os.ReadDir(dataDir) // there may be no data yet
	for _, entry := range entries {
		if entry.Name() != filepath.Base(walDir) {
			used.Data += size(filepath.Join(dataDir, entry.Name()))
		}
	}
	used.Data = max(used.Data-temporary, 0)
	space, err := diskuse.Statfs(homeDir)
	used.Free = int64(space.Free)
	return used, errors.Join(append(errs, err)...)
}

// measureIsDue reports whether enough time has passed, or the file system has filled by half of what the data may grow.
func (g *guard) measureIsDue() bool {
	age := time.Since(g.measuredAt)
	if age > max(measureEvery, 50*g.measureTook) {
		return true
	}
	space, err := diskuse.Statfs(homeDir)
	step := max((g.disk.DataMax(g.used)-g.used.Data)/2, g.disk.Budget()/100)
	return err == nil && age > 2*g.measureTook && g.used.Free-int64(space.Free) > min(step, g.disk.BacklogMax())
}

// These statements end sessions. To cancel one would acknowledge a commit that waits for a standby.
const (
	endSessionsSQL = `select pg_terminate_backend(pid) from pg_stat_activity
		where backend_type = 'client backend' and application_name <> 'joule' and `
	// endWritersSQL ends the sessions that have written, but spares a VACUUM FULL.
	endWritersSQL = endSessionsSQL + `backend_xid is not null and pid not in (select pid from pg_stat_progress_cluster)`
	// endClientsSQL also ends all remote sessions, but spares a local one that is freeing space.
	endClientsSQL = endSessionsSQL + `(client_addr is not null or backend_xid is not null
		and not (state = 'active' and query ~* '^\s*(drop|truncate)\s[^;]*;?\s*$'))`
)

// cancelRewrites cancels the statements that rewrite a table or build an index, and reports whether their files are
// about to be deleted. Such a statement isn't committing yet.
func (g *guard) cancelRewrites(ctx context.Context) bool {
	if !g.cancelledAt.IsZero() || !exists(primaryFile) {
		return time.Since(g.cancelledAt) < cancelWait
	}
	db := localSession(runDir)
	defer db.close()
	cancelled, _ := db.rows(ctx, `select pg_cancel_backend(pid)
		from (select pid from pg_stat_progress_cluster union select pid from pg_stat_progress_create_index) rewrites`) // or else all clients are ended
	if len(cancelled) == 0 {
		return false
	}
	log.Print("the disk has no room for the new files of a table or index, so that statement is cancelled")
	g.cancelledAt = time.Now()
	return true
}

// freeWAL begins a checkpoint, unless one is running.
func (g *guard) freeWAL(ctx context.Context) {
	if !g.checkpointing.CompareAndSwap(false, true) {
		return
	}
	go func() {
		checkpoint(ctx)
		g.checkpointing.Store(false)
	}()
}

// watchDisk measures the disk, and refuses writes before it is full.
func (g *guard) watchDisk(ctx context.Context) error {
	if !g.measureIsDue() {
		return nil
	}
	began := time.Now()
	used, err := measure(ctx)
	g.measuredAt, g.measureTook = time.Now(), time.Since(began)
	if err != nil {
		return err
	}
	grew := used.Data+used.Other > g.used.Data+g.used.Other+pgrules.MiB
	level := g.disk.Level(used, g.level)
	if level < pgrules.Critical {
		g.cancelledAt = time.Time{}
	} else if g.level < pgrules.Critical && g.cancelRewrites(ctx) {
		level = pgrules.Full
	}
	rose := level > g.level
	g.used, g.level = used, level
	if err := g.config.change(func(in *configInputs) { in.level = level }); err != nil {
		return err
	}
	g.status.change(func(m *dbstatus.Member) {
		m.DiskUsed, m.DiskSize = used.Own()/pgrules.MiB, g.disk.Budget()/pgrules.MiB
		m.DataUsed, m.DataMax = used.Data/pgrules.MiB, g.disk.DataMax(used)/pgrules.MiB
		m.Full = level >= pgrules.Full
	})

	if level >= pgrules.Full && used.WAL > g.disk.BacklogMax() {
		g.freeWAL(ctx)
	}
	db := localSession(runDir)
	defer db.close()
	switch {
	case !exists(primaryFile):
		return nil
	case level == pgrules.Critical && (rose || grew):
		log.Print("the disk is nearly exhausted, so all clients are refused")
		return db.exec(ctx, endClientsSQL)
	case rose:
		log.Print("the disk is full, so writes are refused")
		return db.exec(ctx, endWritersSQL)
	}
	return nil
}
