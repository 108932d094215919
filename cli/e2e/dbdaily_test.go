package e2e

import (
	"bytes"
	"compress/gzip"
	"crypto/rand"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"time"

	"github.com/hashicorp/nomad/api"
	"golang.org/x/text/encoding/unicode"

	"github.com/joulecloud/joule/cli/demo/database"
)

// sql runs statements in a database, and returns their output.
func (c *customer) sql(db, text string) string {
	c.Helper()
	return strings.TrimSpace(c.types(0, "", "db", "connect", db, text))
}

// inPrimary returns a command that runs one of PostgreSQL's programs in the primary.
func (c *customer) inPrimary(db string, args ...string) *exec.Cmd {
	c.Helper()
	host := c.primaryHost(db)
	allocs, _, err := c.f.front(c.T, c.token).Jobs().Allocations(db, false, &api.QueryOptions{Namespace: "acme"})
	succeed(c.T, err)
	for _, alloc := range allocs {
		if alloc.NodeName == host && alloc.ClientStatus == api.AllocClientStatusRunning {
			cmd := exec.CommandContext(c.Context(), c.f.programs.Nomad, append([]string{"alloc", "exec", "-i=false", "-t=false", alloc.ID, "/run/joule/postgres"}, args...)...)
			cmd.Env = c.f.cluster.FrontEnv("acme")
			return cmd
		}
	}
	c.Fatalf("%s has no allocation on %s", db, host)
	return nil
}

func (c *customer) primaryHost(db string) string {
	c.Helper()
	const pattern = `L\d+ +(h\d) [^\n]* primary; commits wait for [0-9a-f]{8}`
	return regexp.MustCompile(pattern).FindStringSubmatch(c.soonSees(pattern, "db", "status", db))[1]
}

// foreignDump is from another server: it has an extension that needs a superuser, and roles that don't exist here.
const foreignDump = `--
-- PostgreSQL database dump
--
SET transaction_timeout = 0;
SELECT pg_catalog.set_config('search_path', '', false);
CREATE EXTENSION IF NOT EXISTS cube WITH SCHEMA public;
CREATE EXTENSION IF NOT EXISTS earthdistance WITH SCHEMA public;
COMMENT ON EXTENSION earthdistance IS 'distances';
CREATE TABLE public.stores (name text, place public.earth);
ALTER TABLE public.stores OWNER TO former_owner;
COPY public.stores (name, place) FROM stdin;
Zürich	\N
GRANT ALL ON x TO y;	\N
\.
GRANT SELECT ON TABLE public.stores TO former_reader;
--
-- PostgreSQL database dump complete
--
`

// movesDumps imports dumps into the database "pg" in the forms that people have them, and exports it.
func (c *customer) movesDumps() {
	const (
		storesSQL = "select string_agg(name, '/' order by name desc), min(tableowner) from stores, pg_tables where tablename = 'stores'"
		stores    = "^Zürich/GRANT ALL ON x TO y;\\|app\n$"
	)
	cutOff, _, _ := strings.Cut(foreignDump, "GRANT SELECT")
	c.types(1, "nothing was imported.*cut off", "db", "import", "pg", c.write("cut.sql", cutOff))
	c.types(1, `nothing was imported: line 19: relation "missing" does not exist`, "db", "import", "pg", c.write("bad.sql", foreignDump+"table missing;\n"))
	c.types(0, "^f\n$", "db", "connect", "pg", "select exists (select from pg_extension where extname = 'cube')")

	// As PowerShell saves it, and then compressed.
	windows, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(strings.ReplaceAll(foreignDump, "\n", "\r\n"))
	succeed(c.T, err)
	var compressed bytes.Buffer
	w := gzip.NewWriter(&compressed)
	_, err = w.Write([]byte(windows))
	succeed(c.T, err, w.Close())
	c.types(0, "has imported", "db", "import", "pg", c.write("dump.sql.gz", compressed.String()))
	c.types(0, stores, "db", "connect", "pg", storesSQL)

	exported := filepath.Join(c.dir, "exported.sql")
	c.types(0, "is exported", "db", "export", "pg", exported)
	custom, err := c.inPrimary("pg", "pg_dump", "--format=custom", "app").Output()
	succeed(c.T, err)
	for _, file := range []string{exported, c.write("custom.dump", string(custom))} {
		c.sql("pg", "drop table stores, kept, scratch; drop extension earthdistance, cube")
		c.types(0, "has imported", "db", "import", "pg", file)
		c.types(0, stores, "db", "connect", "pg", storesSQL)
		c.hasRows("pg", "42")
	}

	// The database reads nothing for longer than a dead connection lasts, while more of the dump waits than the buffers hold.
	slow := bytes.NewBufferString("select pg_sleep(12);\n")
	for range 700_000 {
		slow.WriteString("-- " + rand.Text() + "\n")
	}
	c.step(0, "has imported", "db", "import", "pg", c.write("slow.sql", slow.String()))
}

// keepsItsSettings leaves the database "pg" with 30 connections, which clients use up.
func (c *customer) keepsItsSettings() {
	c.types(1, "joule db config", "db", "connect", "pg", "alter system set work_mem = '9MB'")
	c.types(2, "fsync can't be set", "db", "config", "pg", "fsync=off")
	c.types(2, `unrecognized configuration parameter "work_men"`, "db", "config", "pg", "work_men=9MB")
	c.types(2, `"work_mem": "much"`, "db", "config", "pg", "work_mem=much")
	c.types(2, "MiB of shared memory", "db", "config", "pg", "shared_buffers=4GB", "--yes")
	c.types(5, "max_connections needs a restart", "db", "config", "pg", "max_connections=150")
	c.step(1, "the change is undone.*couldn't start", "db", "config", "pg", "huge_pages=on", "huge_page_size=3MB", "--yes")
	const settingsSQL = "select current_setting('work_mem'), current_setting('max_connections')"
	c.step(0, "work_mem +9MB", "db", "config", "pg", "Work_Mem = '9MB'", "max_connections=150", "default_transaction_isolation=serializable", "--yes")
	c.types(0, `^9MB\|150\n$`, "db", "connect", "pg", settingsSQL)
	c.step(0, "max_connections +30", "db", "config", "pg", "max_connections=30", "--yes")

	before := c.primaryHost("pg")
	c.types(0, "", "pool", "promote", "pg")
	c.soonSees(`L\d+ +`+before+` [^\n]* synchronous standby`, "db", "status", "pg")
	c.soonSees(`^9MB\|30\n$`, "db", "connect", "pg", settingsSQL)
	c.replacesAStandbyWithoutFreeConnections()
}

func (c *customer) replacesAStandbyWithoutFreeConnections() {
	c.sql("pg", "create role crowd login password 'crowd'")
	const crowd = "host=127.0.0.1 user=crowd password=crowd dbname=app options=-cjit=off" // in place of a superuser's options
	// Each client waits for a free connection, and then holds it.
	hold := c.inPrimary("pg", "sh", "-c", `for n in $(seq 27); do
		while [ ! -e /tmp/stop ]; do psql -Xqc 'select pg_sleep(600)' "$0"; sleep 1; done &
	done; wait`, crowd)
	succeed(c.T, hold.Start())
	probe := func() error {
		_, err := outcomeIs(c.inPrimary("pg", "psql", "-c", "select", crowd), 2, "slots are reserved")
		return err
	}
	eventually(c.T, time.Minute, "refused client", probe)

	const standby = `L\d+ +(h\d) [^\n]* synchronous standby`
	old := regexp.MustCompile(standby).FindStringSubmatch(c.soonSees(standby, "db", "status", "pg"))[1]
	succeed(c.T, c.host(old).PowerOff())
	c.soonSees(`L\d+ +h[^`+old[1:]+`] [^\n]* synchronous standby`, "db", "status", "pg")
	eventually(c.T, time.Minute, "refused client", probe)
	succeed(c.T, c.inPrimary("pg", "touch", "/tmp/stop").Run())
	c.sql("pg", "alter role crowd nologin")
	c.sql("pg", "select pg_terminate_backend(pid) from pg_stat_activity where usename = 'crowd'")
	succeed(c.T, hold.Wait())
}

// movesOverFromTheRelease makes the database "pg" as release 0.4 did, and moves it to the current job while a
// client commits.
func (c *customer) movesOverFromTheRelease() {
	released, err := exec.CommandContext(c.Context(), "git", "show", "bbded222:jobs/postgres.nomad.hcl").Output()
	succeed(c.T, err)
	certificate, err := os.ReadFile(database.TaskLogs(c.f.dir, "bucket.stdout.0")[0])
	succeed(c.T, err)
	_, _, err = c.f.front(c.T, c.token).Variables().Create(&api.Variable{Path: "nomad/jobs/pg", Items: api.VariableItems{
		"password": "password", "replication_password": "replication", "generation": "first-", "backup_password": "backup",
		"bucket_key": "key", "bucket_secret": "secret", "bucket_region": "us-east-1", "bucket_ca": string(certificate),
	}}, &api.WriteOptions{Namespace: "acme"})
	succeed(c.T, err)
	run := exec.CommandContext(c.Context(), c.f.programs.Nomad, "job", "run", "-detach", "-var=image=", "-var=count=2", "-var=cpu=100", "-var=disk=1000",
		"-var=guard=true", "-var=reach=s3.bucket.internal", "-var=bucket=https://s3.bucket.internal/backups/pg-first",
		c.write("released.nomad.hcl", strings.Replace(string(released), `job "postgres"`, `job "pg"`, 1)))
	run.Env = c.f.cluster.FrontEnv("acme")
	_, err = outcomeIs(run, 0, "")
	succeed(c.T, err)
	eventually(c.T, 3*time.Minute, "released database", func() error {
		_, err := outcomeIs(c.command("db", "status", "pg"), 0, "last backup:? +20.*synchronous standby")
		return err
	})

	c.sql("pg", "create table kept (n int)")
	c.sql("pg", "alter system set work_mem = '7MB'")
	c.types(5, "earlier release.*upgrade pg --minor", "db", "config", "pg", "work_mem=8MB")
	acknowledged := c.insertUntilRefused()
	c.step(0, "pg runs", "db", "upgrade", "pg", "--minor")
	last := <-acknowledged // the failover has ended its session
	c.types(0, `^t\|7MB\n$`, "db", "connect", "pg", "select count(*) >= "+last+", current_setting('work_mem') from kept")
	c.types(0, "work_mem +7MB", "db", "config", "pg")
}
