package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/demo"
	"github.com/joulecloud/joule/cli/demo/database"
	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/internal/dbstatus"
)

// torture is a database whose hosts stop any task that holds more than its disk.
type torture struct {
	*customer
	db *database.Database
}

const (
	tortured = database.Job
	// rowsSQL sums up the rows of the bulk load.
	rowsSQL = "select count(*), sum(hashtext(n || filler)) from loaded"
)

func (c *customer) host(name string) *devcluster.Host {
	return c.f.cluster.Hosts[slices.IndexFunc(c.f.cluster.Hosts, func(h *devcluster.Host) bool { return h.Name == name })]
}

// Clients commit all the time, while the disk fills, the bucket is cut off, hosts die, and the database stops and starts.
// That keeps two cores busy, so the test runs alone.
func TestDatabaseTorture(t *testing.T) {
	c := startWithBucket(t, devcluster.Config{GatewayDomain: gatewayDomain, GatewayTCP: true}, "disk_max = \"500MiB\"\n")
	c.step(0, "runs", "db", "create", tortured, "--image", "host", "--copies", "2", "--disk", "500", "--restore-after", "5", "--public")
	r := &torture{customer: c}
	r.db = database.Created(c.f.cluster, r.variable().Items["password"])
	c.types(0, "", "db", "config", tortured, "work_mem=5MB")
	stopBench := r.startPgbench()
	defer stopBench()
	watch, err := r.db.Watch(t.Context())
	succeed(t, err)

	r.loadInBulk()
	r.fillTheDisk()
	r.cutTheBucketOff()
	rows := c.sql(tortured, rowsSQL)
	c.step(0, "no room for that, so postgres-proof restores it.*costs nothing", "db", "stop", tortured)
	r.restoreWhileStopped(rows)
	c.step(0, "runs", "db", "start", tortured)

	history, err := watch.Finish(t.Context())
	succeed(t, err)
	if history.Lost() > 0 || history.TwoPrimaries() > 0 || len(history.Primaries) < 3 {
		t.Errorf("%d commits were lost, and %d of the primaries %v ran beside another", history.Lost(), history.TwoPrimaries(), history.Primaries)
	}
	r.checkNoCopyWasStopped()
	r.loseAllCopies()
	stopBench()
	r.checkData(tortured, rows)
}

func (r *torture) variable() *api.Variable {
	variable, _, err := r.f.front(r.T, r.token).Variables().Read("nomad/jobs/"+tortured, &api.QueryOptions{Namespace: "acme"})
	succeed(r.T, err)
	return variable
}

// torturedStatus is a part of the JSON of `joule db status`.
type torturedStatus struct {
	Unsaved int `json:"unsaved_seconds"`
	Copies  []struct{ Host string }
}

func (r *torture) status() (status torturedStatus) {
	succeed(r.T, json.Unmarshal([]byte(r.types(0, "", "--output", "json", "db", "status", tortured)), &status))
	return status
}

// awaitSaved waits until the status says that the bucket has caught up, but for the segment that is being written.
func (r *torture) awaitSaved() {
	eventually(r.T, 3*time.Minute, "current archive", func() error {
		unsaved := time.Duration(r.status().Unsaved) * time.Second
		if unsaved == 0 || unsaved > 5*time.Second {
			return fmt.Errorf("%v of commits are at risk", unsaved)
		}
		return nil
	})
}

// startPgbench runs pgbench's bank through the gateway, again whenever it has lost its connection.
func (r *torture) startPgbench() (stop func()) {
	pgbench, err := database.Program("pgbench")
	succeed(r.T, err)
	conninfo := r.db.Conninfo() + " hostaddr=127.0.0.1"
	_, err = outcomeIs(exec.CommandContext(r.Context(), pgbench, "--initialize", "--init-steps=dtGp", conninfo), 0, "")
	succeed(r.T, err)
	ctx, cancel := context.WithCancel(r.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			_ = exec.CommandContext(ctx, pgbench, "--no-vacuum", "--client=2", "--rate=20", "--time=600", conninfo).Run()
			demo.Sleep(ctx, time.Second)
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// fillSQL writes about that many MiB into a table.
func fillSQL(table string, mib int) string {
	return fmt.Sprintf("insert into %s select n, repeat(md5(n::text), 30) from generate_series(1, %d) n", table, mib*1024)
}

// loadInBulk writes more WAL than the disk has room for, in one statement.
func (r *torture) loadInBulk() {
	r.sql(tortured, "create table loaded (n int, filler text); create index on loaded (n); create table surplus (like loaded)")
	load := r.command("db", "connect", tortured, fillSQL("loaded", 150))
	began := time.Now()
	ended := make(chan error, 1)
	go func() {
		_, err := outcomeIs(load, 0, "INSERT")
		ended <- err
	}()
	most := 0
	for len(ended) == 0 {
		most = max(most, r.status().Unsaved)
		demo.Sleep(r.Context(), 500*time.Millisecond)
	}
	succeed(r.T, <-ended)
	r.Logf("a load of 150 MiB took %.1f s, during which at most %d s of commits were at risk", time.Since(began).Seconds(), most)
	r.awaitSaved()
	r.checkArchiveHasNoGap()
}

func (r *torture) checkArchiveHasNoGap() {
	_, err := outcomeIs(r.inPrimary(tortured, "flush"), 0, "") // segments are pushed in parallel, so a later one may arrive first
	succeed(r.T, err)
	files, err := outcomeIs(r.inPrimary(tortured, "tool", "repo-ls", "archive/db", "--recurse"), 0, "")
	succeed(r.T, err)
	var numbers []int64
	for _, match := range regexp.MustCompile(`/00000002([0-9A-F]{16})-`).FindAllStringSubmatch(files, -1) {
		number, err := strconv.ParseInt(match[1], 16, 64)
		succeed(r.T, err)
		numbers = append(numbers, number)
	}
	if len(numbers) < 70 || slices.Max(numbers)-slices.Min(numbers)+1 != int64(len(numbers)) {
		r.Fatalf("want 70 or more segments in a row, and the bucket has %x", numbers)
	}
}

func (r *torture) fillTheDisk() {
	r.sql(tortured, fillSQL("surplus", 90))
	r.soonSees("running out of disk.*Above that, writes are refused", "status")
	for range 10 {
		if r.command("db", "connect", tortured, fillSQL("surplus", 20)).Run() != nil {
			break
		}
	}
	r.soonSees("is down: it refuses writes", "status")
	r.types(1, "read-only transaction", "db", "connect", tortured, fillSQL("surplus", 1))
	_, err := r.db.Query(r.Context(), "select count(*) from pgbench_branches")
	succeed(r.T, err)

	// Some drivers begin every transaction as READ WRITE.
	r.types(2, "terminating connection", "db", "connect", tortured, "begin read write; "+fillSQL("surplus", 500))
	r.types(0, "DROP TABLE", "db", "connect", tortured, "drop table surplus")
	eventually(r.T, time.Minute, "write", func() error {
		_, err := r.db.Query(r.Context(), "create table if not exists writable ()")
		return err
	})
}

// cutTheBucketOff revokes the bucket's key. The primary's host then dies, and its successor writes more WAL than it can keep.
func (r *torture) cutTheBucketOff() {
	variable := r.variable()
	variable.Items["bucket_key"] = "revoked"
	_, _, err := r.f.front(r.T, r.token).Variables().Update(variable, &api.WriteOptions{Namespace: "acme"})
	succeed(r.T, err)
	r.soonSees(`is ahead of its backups.*would cost up to \d+s`, "status")

	dead := r.host(r.primaryHost(tortured))
	succeed(r.T, dead.PowerOff())
	eventually(r.T, 3*time.Minute, "new standby", func() error {
		_, err := outcomeIs(r.command("db", "status", tortured), 0, `L\d+ +h[^`+dead.Name[1:]+`] [^\n]* primary; commits wait for [0-9a-f]{8}`)
		return err
	})
	succeed(r.T, dead.Agent.Start())
	unsaved := r.status().Unsaved
	if unsaved <= 10 {
		r.Errorf("the new primary says that only %d s of commits are at risk", unsaved)
	}
	r.sql(tortured, "select count(pg_logical_emit_message(false, 'load', repeat('x', 1 << 16))) from generate_series(1, 1600)")
	r.soonSees("^t\n$", "db", "connect", tortured, "select count(*) < 32 from pg_ls_archive_statusdir() where name like '%.ready'")
	if now := r.status().Unsaved; now < unsaved {
		r.Errorf("after WAL was dropped, the status says %d s instead of %d s or more", now, unsaved)
	}
	r.soonSees("WAL isn't reaching the bucket.*403", "db", "status", tortured)

	const bucket = "https://s3.bucket.internal/backups"
	r.types(1, "to replace the bucket's key.*403", "db", "backup", tortured) // a key in the environment isn't enough
	wrongKey := r.command("db", "backup", tortured, "--bucket", bucket)
	wrongKey.Env = append(slices.Clone(r.env), "AWS_ACCESS_KEY_ID=wrong")
	_, err = outcomeIs(wrongKey, 1, "the new key wasn't kept.*403")
	succeed(r.T, err)
	r.step(0, "has the new key", "db", "backup", tortured, "--bucket", bucket)
	r.awaitSaved()
}

func (r *torture) restoreWhileStopped(rows string) {
	r.step(0, "then runs", "db", "restore", tortured, "--name", "then", "--to", time.Now().UTC().Format(time.RFC3339Nano))
	r.checkData("then", rows)
	r.types(0, "destroyed", "db", "destroy", "then", "--confirm", "then")
}

func (r *torture) checkNoCopyWasStopped() {
	allocs, _, err := r.f.cluster.NomadAPI.Allocations().List(&api.QueryOptions{Namespace: "acme"})
	succeed(r.T, err)
	for _, alloc := range allocs {
		events := taskEvents(&api.Allocation{TaskStates: alloc.TaskStates})
		if strings.Contains(events, "of the host's disk") {
			r.Errorf("a host has stopped a copy: %s", events)
		}
	}
}

// loseAllCopies cuts the power of both hosts after another load, as soon as the archive has caught up.
func (r *torture) loseAllCopies() {
	// The loss is measured from pgbench's last saved commit. Right after a start, that one may be from before the stop.
	eventually(r.T, time.Minute, "6 s of pgbench's commits", func() error {
		rows, err := r.db.Query(r.Context(), "select 1 from pgbench_history where mtime::timestamptz between pg_postmaster_start_time() and now() - interval '6 s' limit 1")
		if err == nil && len(rows) == 0 {
			err = errors.New("there are none")
		}
		return err
	})
	r.sql(tortured, "create table second_load (like loaded); "+fillSQL("second_load", 40))
	copies := r.status().Copies
	r.awaitSaved()
	lostAt := time.Now()
	for _, member := range copies {
		succeed(r.T, r.host(member.Host).PowerOff())
	}
	eventually(r.T, 3*time.Minute, "restored database", func() error {
		_, err := outcomeIs(r.command("db", "status", tortured), 0, `lost at most \S+ of commits.*last backup:? +20.*synchronous standby`)
		return err
	})
	back := time.Since(lostAt)
	last, err := r.db.Query(r.Context(), fmt.Sprintf("select (extract(epoch from max(mtime::timestamptz)) * 1000)::bigint from pgbench_history where mtime < to_timestamp(%d)", lostAt.Unix()+1))
	succeed(r.T, err)
	lastMs, err := strconv.ParseInt(string(last[0][0]), 10, 64)
	succeed(r.T, err)
	lost := lostAt.Sub(time.UnixMilli(lastMs))
	alert := r.soonSees(tortured+" was restored.*lost at most", "status")
	reported, err := time.ParseDuration(regexp.MustCompile(`lost at most (\S+)`).FindStringSubmatch(alert)[1])
	succeed(r.T, err)
	r.Logf("it was whole again after %v, had lost %v of commits, and its alert says at most %v", back, lost, reported)
	if lost > dbstatus.LossMax || reported < lost {
		r.Errorf("it lost %v of commits, and its alert says at most %v", lost, reported)
	}
}

// checkData checks a database's files, the bulk load's rows, the bank's sums and the customer's setting.
func (r *torture) checkData(db, rows string) {
	r.Helper()
	_, err := outcomeIs(r.inPrimary(db, "pg_amcheck", "--all", "--install-missing", "--heapallindexed"), 0, "^$")
	succeed(r.T, err)
	if got := r.sql(db, rowsSQL); got != rows {
		r.Errorf("%s has the rows %s, want %s", db, got, rows)
	}
	const bankSQL = `select count(*) > 0 and sum(delta) = (select sum(abalance) from pgbench_accounts), current_setting('work_mem') from pgbench_history`
	_, err = outcomeIs(r.inPrimary(db, "psql", "-Atc", bankSQL), 0, `^t\|5MB\n$`)
	succeed(r.T, err)
}
