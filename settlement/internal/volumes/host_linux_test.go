package volumes

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/joulecloud/joule/driver/batchinit"
	"github.com/joulecloud/joule/internal/testkit"
	"github.com/joulecloud/joule/internal/testseed"
	"github.com/joulecloud/joule/internal/volume"
	"github.com/joulecloud/joule/internal/volume/remote"
	"github.com/joulecloud/joule/tools/longtest"
)

// host has a working copy of the volume "work", and runs the code of a task's init on it.
type host struct {
	batchinit.Files
	w     *world
	mount volume.Mount
	dir   string
	task  *Task
	v     *remote.Volume
}

func (w *world) newHost() *host {
	h := &host{w: w, Files: batchinit.Files{Root: w.t.TempDir(), TaskDir: w.t.TempDir()}, mount: volume.Mount{Name: "work", Path: "/work", Mode: volume.ReadWrite}}
	h.dir = filepath.Join(h.Root, h.mount.WorkDir(), volume.FilesDir)
	testkit.NoError(w.t, os.MkdirAll(h.dir, 0o755))
	return h
}

func (h *host) argument(hasEnded bool) string {
	return string(testkit.Must(json.Marshal(batchinit.VolumeRequest{Mount: h.mount, HasEnded: hasEnded, CanCompress: h.v.CanCompress})))
}

// start returns the bytes that the host has downloaded for a new task.
func (h *host) start() int64 {
	h.w.t.Helper()
	h.task = h.w.task("attic", h.mount.String())
	h.v = h.w.as(acme, h.task, h.mount.Name)
	h.w.received.Store(0)
	testkit.NoError(h.w.t, h.v.Begin(h.w.t.Context()), h.v.Download(h.w.t.Context(), func(_ context.Context, in io.Reader, out io.Writer) error {
		return h.RestoreVolume(h.argument(false), in, out)
	}))
	return h.w.received.Load()
}

func (h *host) save(ctx context.Context, hasEnded bool) error {
	if err := h.v.Begin(ctx); err != nil {
		return err
	}
	return h.v.Upload(ctx, func(_ context.Context, in io.Reader, out io.Writer) error {
		_, err := h.SaveVolume(h.argument(hasEnded), in, out)
		return err
	})
}

// end returns the bytes that the host has uploaded for the last snapshot.
func (h *host) end() int64 {
	h.w.t.Helper()
	h.w.sent.Store(0)
	testkit.NoError(h.w.t, h.save(h.w.t.Context(), true), h.v.Close(h.w.t.Context()))
	return h.w.sent.Load()
}

// run starts a script below a shell that stands for the init, and returns a function that kills both.
func (h *host) run(script string) (kill func()) {
	cmd := exec.Command("sh", "-c", "("+script+") & wait")
	cmd.Dir, cmd.SysProcAttr = h.dir, &syscall.SysProcAttr{Setpgid: true}
	cmd.Stdout = io.Discard // Wait then waits for all of its processes
	testkit.NoError(h.w.t, cmd.Start())
	h.Init = cmd.Process.Pid
	kill = func() {
		if cmd.ProcessState == nil {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL)
			_ = cmd.Wait()
		}
	}
	h.w.t.Cleanup(kill)
	return kill
}

func TestOnlyChangesTravel(t *testing.T) {
	w := inRealTime(t)
	size := longtest.Size(32, 1024) * mib
	data := noise(1, size)
	w.put("work", files{"large": data, "gone": "1"})
	first, second := w.newHost(), w.newHost()
	if got := second.start(); got < int64(size) || second.end() != 0 {
		t.Errorf("a host without the volume has downloaded %d bytes, or uploaded some", got)
	}
	first.start()
	changed := data[:size/3] + noise(2, mib) + data[size/3+mib:]
	for _, change := range [][2]string{{"overwritten", changed}, {"inserted", changed[:size/2] + noise(3, mib+1) + changed[size/2:]}} {
		testkit.WriteFile(t, first.dir+"/large", change[1])
		testkit.NoError(t, os.RemoveAll(first.dir+"/gone"))
		sent := first.end()
		fetched := second.start()
		w.dirHas(second.dir, files{"large": change[1]})
		second.end()
		again := first.start()
		manifest := testkit.Must(volume.ParseObject(first.v.Head.Manifest))
		t.Logf("1 MiB %s in %d MiB: sent %d bytes, another host fetched %d, this one %d", change[0], size/mib, sent, fetched, again)
		if sent >= 10*mib || fetched >= 10*mib || again != int64(manifest.Size) {
			t.Errorf("want less than 10 MiB each way, and only the manifest's %d bytes for the host that has the volume", manifest.Size)
		}
	}
}

func TestWritesThroughMemoryAreSaved(t *testing.T) {
	if _, err := exec.LookPath("python3"); err != nil {
		t.Skip("needs python3")
	}
	w := inRealTime(t)
	h := w.newHost()
	h.start()
	testkit.WriteFile(t, h.dir+"/array", "0")
	h.run(`exec python3 -c '
import mmap, os, time
f = open("array", "r+b")
m = mmap.mmap(f.fileno(), 0)
for value in b"12":
    m[0] = value
    open("../wrote" + chr(value), "w").close()
    while not os.path.exists("../saved" + chr(value)): time.sleep(0.01)'`)
	for _, value := range []string{"1", "2"} {
		testkit.Eventually(t, time.Minute, "write", func() error {
			_, err := os.Stat(h.dir + "/../wrote" + value)
			return err
		})
		time.Sleep(100 * time.Millisecond) // a file that has just changed is read again anyway
		testkit.NoError(t, h.save(t.Context(), false))
		w.has("work", 0, files{"array": value})
		testkit.WriteFile(t, h.dir+"/../saved"+value, "")
	}
}

func TestResultsBelongToTheirCheckpoint(t *testing.T) {
	w := inRealTime(t)
	newTask := func() *host {
		h := w.newHost()
		h.mount, h.dir, h.Root = volume.Mount{Name: "run.1.out", Path: batchinit.CheckpointDir, Mode: volume.Results}, h.TaskDir, h.TaskDir
		testkit.NoError(t, os.Mkdir(h.dir+"/out", 0o777), os.Mkdir(h.dir+"/checkpoint", 0o777))
		h.start()
		return h
	}
	h := newTask()
	testkit.WriteFile(t, h.dir+"/out/log", "before any checkpoint")
	testkit.WriteFile(t, h.dir+"/other", "not a result")
	h.end()
	w.has("run.1.out", 0, files{"out/log": "before any checkpoint"})

	h = newTask()
	w.dirHas(h.dir+"/out", files{})
	testkit.WriteFile(t, h.dir+"/out/log", "1")
	testkit.WriteFile(t, h.dir+"/checkpoint/step", "1")
	testkit.NoError(t, h.save(t.Context(), false))
	testkit.WriteFile(t, h.dir+"/out/log", "1 2")
	testkit.WriteFile(t, h.dir+"/checkpoint/step", "")
	testkit.WriteFile(t, h.dir+"/.joule-ending", `{"Torn": "the command was killed"}`)
	h.end()

	h = newTask()
	w.dirHas(h.dir+"/out", files{"log": "1"})
	w.dirHas(h.dir+"/checkpoint", files{"step": "1"})
}

// sqlTransaction changes pages all over a database of several pieces, and keeps the sum of n at 0.
const sqlTransaction = `BEGIN; UPDATE t SET n = n + 1, b = randomblob(900) WHERE id % 200 = 0; UPDATE t SET n = n - 1, k = random() WHERE id % 200 = 7; ` +
	`UPDATE done SET count = count + 1; COMMIT;`

const schema = `CREATE TABLE t(id INTEGER PRIMARY KEY, n, k, b); CREATE INDEX by_k ON t(k); CREATE TABLE done AS SELECT 0 AS count;
WITH RECURSIVE ids(id) AS (SELECT 1 UNION ALL SELECT id + 1 FROM ids WHERE id < 4000) INSERT INTO t SELECT id, 0, random(), randomblob(900) FROM ids;`

func TestSnapshotsOfSQLiteSurviveKilledHosts(t *testing.T) {
	testkit.Slow(t)
	if _, err := exec.LookPath("sqlite3"); err != nil {
		t.Skip("needs sqlite3")
	}
	w := inRealTime(t)
	random := rand.New(rand.NewPCG(uint64(testseed.Get(t)), 0))
	sql := func(dir, text string) string {
		out, err := exec.CommandContext(t.Context(), "sqlite3", dir+"/db", text).CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return strings.Join(strings.Fields(string(out)), " ")
	}
	dir := t.TempDir()
	sql(dir, schema)
	testkit.NoError(t, w.as(acme, nil, "work").Put(t.Context(), &volume.Copy{Dir: dir}))

	hosts := []*host{w.newHost(), w.newHost()}
	kills, snapshots, transactions := longtest.Size(4, 50), 0, 0
	for i := range kills {
		h := hosts[random.IntN(len(hosts))] // its copy has what the last kill there has left
		h.start()
		kill := h.run(fmt.Sprintf("(echo 'PRAGMA journal_mode = %s;'; yes '%s') | sqlite3 db", []string{"WAL", "DELETE"}[i%2], sqlTransaction))
		save := func(ctx context.Context) error {
			time.Sleep(time.Duration(random.IntN(100)) * time.Millisecond)
			return h.save(ctx, false)
		}
		testkit.NoError(t, save(t.Context()), save(t.Context()))
		power, cut := context.WithTimeout(t.Context(), time.Duration(random.IntN(300))*time.Millisecond)
		_ = save(power) // the host loses power before, during or after it
		cut()
		kill()
		w.standings.Store(h.task.Lease, Gone)

		for _, s := range testkit.Must(w.List(t.Context(), acme, "work")).Volumes[0].Snapshots {
			if s.LeaseId != h.task.Lease {
				continue
			}
			dir := testkit.Must(w.get("work", s.Id))
			got, count := sql(dir, "PRAGMA integrity_check; SELECT sum(n), count(*) FROM t; SELECT count FROM done"), 0
			if _, err := fmt.Sscanf(got, "ok 0|4000 %d", &count); err != nil || count < transactions {
				t.Fatalf("snapshot %d after kill %d: got %.300q, want a sound database with at least %d transactions", s.Id, i, got, transactions)
			}
			snapshots, transactions = snapshots+1, count
			testkit.NoError(t, os.RemoveAll(dir))
		}
	}
	t.Logf("%d kills, %d snapshots, %d transactions", kills, snapshots, transactions)
	if transactions == 0 {
		t.Error("no snapshot has a transaction")
	}
}
