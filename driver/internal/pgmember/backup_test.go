package pgmember

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/joulecloud/joule/internal/testkit"
)

func TestMemberWithABucket(t *testing.T) {
	if !inTask(t) {
		return
	}
	repository, delay := startBucket(t)
	testkit.NoError(t, write(secretsDir+"/config", `{"autovacuum": "off"}`)) // its WAL could fill a segment
	startMember(t, 500, repository)
	testkit.Until(t, patience, "backup", func() bool { return exists(backupFile) })
	t.Run("small commits end no segment, and are restored", func(t *testing.T) { smallCommitsAreSaved(t, repository) })
	t.Run("a time before DROP DATABASE", func(t *testing.T) { restoreBeforeDrop(t, repository) })
	delay.Store(200)
	t.Run("only the heavy writer is paused", onlyTheWriterIsPaused)
}

// restored restores a time, and runs a query in its database "app".
func restored(t *testing.T, repository, until, sql string) string {
	t.Helper()
	_, err := restoreNew(t.Context(), repository, until)
	testkit.NoError(t, err)
	aside, socketDir, err := startAside(t.Context(), newDir)
	testkit.NoError(t, err)
	defer aside.stop(stopImmediately, quitLimit)
	return queryAt(t, socketDir, "app", sql)
}

// commitAndAwaitTail returns when the bucket has the commit in the tail, and returns that tail's listing.
func commitAndAwaitTail(t *testing.T, repository, sql string) string {
	t.Helper()
	query(t, "app", sql)
	segment, offset, _ := strings.Cut(query(t, "app", "select * from pg_walfile_name_offset(pg_current_wal_flush_lsn())"), "|")
	testkit.Eventually(t, patience, "tail", func() error {
		time.Sleep(time.Second)
		if err := getTail(t.Context(), repository, dataDir, segment, "/tmp/segment"); err != nil {
			return err
		}
		saved, written := testkit.Must(os.ReadFile("/tmp/segment")), testkit.Must(os.ReadFile(walDir+"/"+segment))
		if string(saved[:number(offset)]) != string(written[:number(offset)]) {
			return fmt.Errorf("it differs before %s", offset)
		}
		return nil
	})
	return testkit.Must(listTail(t.Context(), repository, testkit.Must(inventory(t.Context(), repository))))
}

func smallCommitsAreSaved(t *testing.T, repository string) {
	const segmentSQL = "select pg_walfile_name(pg_current_wal_flush_lsn())"
	testkit.NoError(t, flush(t.Context()))                                                                 // which begins a segment
	first := commitAndAwaitTail(t, repository, "create table visits as select generate_series(1, 2000) n") // a whole piece
	segment := query(t, "app", segmentSQL)
	second := commitAndAwaitTail(t, repository, "insert into visits values (0)")
	third := commitAndAwaitTail(t, repository, "insert into visits values (0)") // it replaces the second piece
	if first == second || second == third {
		t.Errorf("a member without a primary wouldn't see the archive grow: %s, %s, %s", first, second, third)
	}
	wantText(t, "the segment", query(t, "app", segmentSQL), segment)
	wantText(t, "restored rows", restored(t, repository, "", "select count(*) from visits"), "2002")
}

func restoreBeforeDrop(t *testing.T, repository string) {
	query(t, "app", "create table kept as select 42")
	moment := query(t, "app", "select clock_timestamp()")
	query(t, "postgres", "drop database app with (force)")
	testkit.NoError(t, flush(t.Context()))
	wantText(t, "the last commit before", restored(t, repository, moment, "table kept"), "42")
}

func onlyTheWriterIsPaused(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	begin := func(sql string) (isStopped func() bool) {
		db := localSession(runDir)
		pid := testkit.Must(db.value(ctx, "set application_name = client; select pg_backend_pid()"))
		go func() { _ = db.exec(ctx, sql) }() // until the test ends
		return func() bool { return strings.Contains(read("/proc/"+pid+"/stat"), ") T ") }
	}
	small := begin("create temporary table orders (n int); select pg_sleep(600)")
	reader := begin("select count(pg_sleep(0.01)) from generate_series(1, 60000)")
	// Like a SELECT that sets hint bits, and like CREATE INDEX CONCURRENTLY, it has no transaction ID.
	writer := begin("select count(pg_logical_emit_message(false, 'load', repeat('x', 65536))), count(pg_sleep(0.004)) from generate_series(1, 60000)")
	paused := 0
	testkit.Until(t, patience, "pauses", func() bool {
		if small() || reader() {
			t.Fatal("a session that writes next to nothing is paused")
		}
		if writer() {
			paused++
		}
		return paused == 20
	})
}
