package pgmember

import (
	"context"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/memorys3"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/tools/testneeds"
)

const patience = 3 * time.Minute

// TestMain lets the test's program stand in for joule-postgres.
func TestMain(m *testing.M) {
	if os.Args[0] == program {
		os.Exit(Main(os.Args[1:]))
	}
	testneeds.Isolate()
	os.Exit(m.Run())
}

// taskScript takes an empty directory, the test's program and its arguments. It runs the program in a file system like
// that of a member's task.
const taskScript = `set -e
mount -t tmpfs -o size=1g,mode=755 task "$1"
cd "$1"
mkdir -p proc dev/shm tmp secrets local alloc/logs run/joule
touch test run/joule/postgres dev/null dev/urandom
chown -R nobody .
for dir in usr etc bin lib lib64; do
	if [ -e /$dir ]; then mkdir $dir; mount --bind -o ro /$dir $dir; fi
done
for file in dev/null dev/urandom; do mount --bind /$file $file; done
for file in test run/joule/postgres; do mount --bind "$2" $file; done
echo "127.0.0.1 localhost example.com" >hosts
mount --bind hosts etc/hosts
mount -t proc proc proc
ip link set lo up
shift 2
chroot --userspec=nobody:nogroup . /test "$@"`

// inTask runs the test again in namespaces of its own, and reports whether this is that run.
func inTask(t *testing.T) bool {
	if os.Args[0] == "/test" {
		return true
	}
	if testing.Short() {
		t.Skip("runs PostgreSQL")
	}
	testneeds.Root(t)
	if servers, _ := filepath.Glob("/usr/lib/postgresql/*/bin/postgres"); len(servers) == 0 || !exists("/usr/bin/pgbackrest") {
		t.Skip("needs PostgreSQL and pgbackrest")
	}
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "unshare", "--mount", "--pid", "--net", "--ipc", "--fork", "--kill-child",
		"sh", "-c", taskScript, "sh", t.TempDir(), testkit.Must(os.Executable()), "-test.run=^"+t.Name()+"$", "-test.v", "-test.timeout=9m")
	cmd.Env = []string{"PATH=/usr/bin:/usr/sbin:/bin:/sbin"}
	out, err := cmd.CombinedOutput()
	t.Log(strings.ReplaceAll("\n"+string(out), "\n", "\n| "))
	testkit.NoError(t, err)
	return false
}

// startMember runs the only member of a database, with the database "app". The test is its host.
func startMember(t *testing.T, diskMiB int, bucketURL string) {
	for name, value := range map[string]string{"DISK": fmt.Sprint(diskMiB), "RESTORE_AFTER": "60", "NOMAD_MEMORY_LIMIT": "512", "MAX_LAG": "64MB",
		"STANDBY_TIMEOUT": "1s", "PRIMARY": "/nowhere", "NOMAD_JOB_ID": "pg"} {
		t.Setenv(name, value)
	}
	for path, text := range map[string]string{slotFile: "1", diskLimitFile: "900", secretsDir + "/password": "password", secretsDir + "/replication_password": "other",
		jobRulesFile: "local all postgres trust\nhost all all all scram-sha-256"} {
		testkit.NoError(t, write(path, text))
	}
	testkit.NoError(t, setEnvironment())
	go func() {
		for machine.Sleep(t.Context(), 10*time.Millisecond) {
			_ = update(memoFile, read(nextMemoFile)) // or else the member doesn't start
		}
	}()
	member := exec.Command(program) // it ends with the namespace
	member.Env = append(os.Environ(), "BUCKET="+bucketURL)
	member.Stderr = os.Stderr
	testkit.NoError(t, member.Start())
	testkit.Until(t, patience, "primary", func() bool { return exists(primaryFile) })
	query(t, "postgres", "alter role postgres set synchronous_commit = local; create role app") // there is no standby
	query(t, "postgres", "create database app owner app")
}

// startBucket returns a bucket's URL, and the delay of each of its answers in milliseconds.
func startBucket(t *testing.T) (string, *atomic.Int64) {
	var delay atomic.Int64
	s3 := memorys3.New()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		time.Sleep(time.Duration(delay.Load()) * time.Millisecond)
		s3.ServeHTTP(w, r)
	}))
	// The certificate is for example.com, which is this server within the task.
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	for name, value := range map[string]string{"bucket_ca": string(certificate), "bucket_key": "key", "bucket_secret": "secret", "bucket_region": "here", "backup_password": "backup"} {
		testkit.NoError(t, write(filepath.Join(secretsDir, name), value))
	}
	return strings.Replace(server.URL, "127.0.0.1", "example.com", 1) + "/backups/pg", &delay
}

// query runs statements in a database of the member, and returns their rows as psql does.
func query(t *testing.T, database, sql string) string {
	t.Helper()
	return queryAt(t, runDir, database, sql)
}

func queryAt(t *testing.T, socketDir, database, sql string) string {
	t.Helper()
	db := databaseSession(socketDir, database)
	defer db.close()
	testkit.NoError(t, db.exec(t.Context(), "set search_path = public"))
	rows, err := db.rows(t.Context(), sql)
	testkit.NoError(t, err)
	var lines []string
	for _, row := range rows {
		lines = append(lines, strings.Join(row, "|"))
	}
	return strings.Join(lines, "\n")
}

// runVerb runs joule-postgres, and returns all its output.
func runVerb(ctx context.Context, input string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Stdin = strings.NewReader(input)
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func wantText(t *testing.T, what, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("%s: got %q, want %q", what, got, want)
	}
}
