package e2e

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/nomad/api"

	"github.com/joulecloud/joule/cli/demo/database"
	"github.com/joulecloud/joule/cli/devcluster"
)

// startWithDatabase is startWithBucket with the database "pg" on two hosts.
func startWithDatabase(t *testing.T) *customer {
	heavyTests.take(t)
	c := startWithBucket(t, devcluster.Config{GatewayDomain: "localhost"}, "")
	c.types(2, "--image: backups need pgBackRest", "db", "create", "pg")
	c.step(0, "key goes to the database's hosts.*pg runs", "db", "create", "pg", "--image", "host", "--copies", "2", "--disk", "1000", "--restore-after", "5")
	return c
}

// startWithBucket starts a cluster with a bucket on the host "store", and four hosts for databases.
func startWithBucket(t *testing.T, cfg devcluster.Config, isolation string) *customer {
	needsPostgres(t)
	if _, err := exec.LookPath("pgbackrest"); err != nil {
		t.Skip("needs pgbackrest")
	}
	for _, name := range []string{"store", "h1", "h2", "h3", "h4"} {
		cfg.Hosts = append(cfg.Hosts, devcluster.HostSpec{Name: name, Supplier: name + "-lab", Class: "crowd", IsolationExtra: isolation})
	}
	cfg.Hosts[0].ClientExtra = "  memory_total_mb = 1000\n" // too small for a copy of the database
	f := ownCluster(t, cfg)
	c := newCustomer(t, f)
	t.Cleanup(func() {
		if t.Failed() {
			t.Log((&postgres{f: f}).logs())
		}
	})

	image := f.pushImageOf(t, "bucket:1", []string{"/bin/bucket"}, map[string]string{"bucket": testProgram(t, "bucket")})
	task := api.NewTask("bucket", "joule").Require(&api.Resources{CPU: new(100), MemoryMB: new(500)})
	task.Config = map[string]any{"image": image, "pool": []any{map[string]any{"active": 1}},
		"service": []any{map[string]any{"port": 9000, "protocol": "tcp", "private": true}}}
	job := api.NewServiceJob("bucket", "bucket", "global", 50).AddTaskGroup(api.NewTaskGroup("s3", 1).AddTask(task))
	job.Constrain(api.NewConstraint("${attr.driver.joule.host}", "=", "store"))
	_, _, err := f.front(t, c.token).Jobs().Register(job, &api.WriteOptions{Namespace: "acme"})
	succeed(t, err)
	c.soonSees("bucket +answers", "apps")
	t.Cleanup(func() { // before the bucket ends, or the primary tries to archive until it is killed
		for _, name := range []string{"pg", "then", database.Job} {
			destroy := exec.Command(f.programs.Joule, "db", "destroy", name, "--confirm", name)
			destroy.Env = c.env
			_ = destroy.Run() // it may not exist
		}
	})
	certificateFile := cmp.Or(database.TaskLogs(f.dir, "bucket.stdout.0")...)
	eventually(t, nomadWait, "the bucket's certificate", func() error { // Nomad writes a task's output every 100 ms
		text, err := os.ReadFile(certificateFile)
		if err == nil && !strings.Contains(string(text), "END CERTIFICATE") {
			return fmt.Errorf("its log has only %q", text)
		}
		return err
	})
	c.env = append(c.env, "JOULE_BUCKET=https://s3.bucket.internal/backups", "AWS_ACCESS_KEY_ID=key", "AWS_SECRET_ACCESS_KEY=secret",
		"AWS_CA_BUNDLE="+certificateFile)
	return c
}

// step is types with a line in the test's log.
func (c *customer) step(exit int, pattern string, args ...string) string {
	c.Helper()
	began := time.Now()
	out := c.types(exit, pattern, args...)
	c.Logf("joule %.70s took %.0f s", strings.Join(args, " "), time.Since(began).Seconds())
	return out
}

// pgbenchImage has pgbench, psql and their libraries, and BusyBox.
func pgbenchImage(c *customer) string {
	busybox, _ := exec.LookPath("busybox")
	files := map[string]string{"busybox": busybox, "sh": "busybox", "httpd": "busybox", "sleep": "busybox", "mkdir": "busybox", "chmod": "busybox"}
	for _, name := range []string{"psql", "pgbench"} {
		path, err := database.Program(name)
		succeed(c.T, err)
		libraries, err := exec.Command("ldd", path).Output()
		succeed(c.T, err)
		for _, library := range regexp.MustCompile(`/\S+`).FindAllString(string(libraries), -1) {
			files[filepath.Base(library)] = library
			if strings.HasPrefix(filepath.Base(library), "ld-") {
				files["loader"] = library
			}
		}
		files[name+".elf"] = path
		files[name] = c.write(name, "#!/bin/sh\nexec /bin/loader --library-path /bin /bin/"+name+".elf \"$@\"\n")
	}
	return c.f.pushImageOf(c.T, "pgbench:1", nil, files)
}

// pgbench is the application: its initialisation is the migration, and its clients are the worker.
func TestApplicationForAYear(t *testing.T) {
	c := startWithDatabase(t)
	image := pgbenchImage(c)
	deploy := func(exit int, pattern, name string, flags ...string) {
		c.step(exit, pattern, append([]string{"deploy", image, "--name", name, "--db", "pg", "--cpu", "50", "--memory", "64", "--only-suppliers", "store-lab"}, flags...)...)
	}
	c.types(0, "", "db", "connect", "pg", "create schema early; create type early.pair as (a int); create table early.rows (n serial primary key); insert into early.rows default values")
	deploy(0, "done in.*web answers", "web", "--command", servePage, "--env-file", c.write(".env", "\ufeffexport PAGE='good'\r\n"), "--health", "/",
		"--release", `sh -c 'pgbench -i -I dtp $DATABASE_URL'`)
	standbyLetsGo(c, image) // the host has the image by now, so its pull doesn't count against the start limit
	deploy(0, "nightly is scheduled", "nightly", "--schedule", "*/10 * * * * * *", "--command", "sh -c 'exit 3'")
	deploy(0, "load runs", "load", "--worker", "--command",
		`sh -c 'echo "insert into pgbench_history (mtime) values (clock_timestamp())" >/tmp/sql; while :; do pgbench -n -f /tmp/sql -R 20 -T 600 $DATABASE_URL; sleep 1; done'`)
	c.types(0, `variable PORT is "3000", but requests go to port 8080`, "deploy", "--name", "web", "--env", "PORT=3000", "--dry-run")
	c.types(0, "--secret API_KEY", "secret", "import", c.write("secret.env", "# keys\r\nexport API_KEY=\"a b\"\r\n"))
	c.types(1, "no such column.*release command failed.*exit code 4", "deploy", "--name", "web", "--env", "PAGE=never", "--release", "sh -c 'echo no such column; exit 4'")
	c.step(0, "web answers", "deploy", "--name", "web", "--env", "PAGE=bad", "--release", "")
	c.step(0, "web answers", "scale", "web", "--max", "3")
	c.step(0, "web answers", "rollback", "web")
	c.types(0, `v4 .*shopkeeper +env PAGE.*v3 .*max 3.*v1 .*first release`, "releases", "web")
	c.types(0, "^good app_web\n$", "exec", "web", "sh", "-c", `echo $PAGE $(psql -Atc 'select session_user' $DATABASE_URL)`)
	// What was loaded before the first deploy is the app's own.
	c.types(0, "^DROP TYPE.*\n1\n2\n$", "exec", "web", "sh", "-c", `psql -At $DATABASE_URL -c 'drop type early.pair; alter table early.rows add more int' -c 'insert into early.rows default values' -c 'select n from early.rows'`)
	job, _, err := c.f.front(t, c.token).Jobs().Info("web", &api.QueryOptions{Namespace: "acme"})
	succeed(t, err)
	if meta := fmt.Sprint(job.Meta); strings.Contains(meta, "good") {
		t.Errorf("hosts can read the first release's variables: %s", meta)
	}
	c.soonSees("last run failed.*exit code 3", "apps", "nightly")
	c.types(2, "used by load, nightly, web", "db", "destroy", "pg")
	c.types(0, "stopped", "stop", "nightly")

	c.soonSees("^t\n$", "db", "connect", "pg", "select count(*) > 0 from pgbench_history")
	c.types(0, "stopped", "stop", "load")

	c.sql("pg", "create table marks as select 'before' as mark")
	moment := c.sql("pg", "select clock_timestamp()")
	c.sql("pg", "insert into marks values ('after')")
	c.step(0, "then runs", "db", "restore", "pg", "--to", moment, "--name", "then")
	if got := c.sql("then", "table marks"); got != "before" {
		t.Errorf("at %s: got the rows %q", moment, got)
	}
}

// Both tasks take a lock, and the frozen one must lose it. The health check passes only with the app's host name.
func standbyLetsGo(c *customer, image string) {
	const script = `mkdir /tmp/cgi-bin; echo "$CGI" >/tmp/cgi-bin/up; chmod +x /tmp/cgi-bin/up
session() { echo "select pg_advisory_lock_shared(7);"; echo "\\! httpd -p $PORT -h /tmp"; while echo "select;"; do sleep 0.2; done; }
while :; do session | psql -qo /dev/null $DATABASE_URL; sleep 0.2; done`
	const check = "#!/bin/sh\ncase $HTTP_HOST in turns.*) printf 'Content-Type: text/plain\\r\\n\\r\\nok';; *) printf 'Status: 400 Bad Request\\r\\n\\r\\n';; esac"
	c.step(0, "turns answers", "deploy", image, "--name", "turns", "--db", "pg", "--cpu", "50", "--memory", "64", "--only-suppliers", "store-lab",
		"--health", "/cgi-bin/up", "--start-limit", "30s", "--env", "CGI="+check, "--env", "SCRIPT="+script, "--command", `sh -c 'eval "$SCRIPT"'`)
	c.soonSees("^1\n$", "db", "connect", "pg", "select count(*) from pg_locks where locktype = 'advisory'")
	c.types(0, "stopped", "stop", "turns")
}
