package tasklogs

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/internal/testkit"
)

// rig is a task's stdout, in a directory as Nomad's collector leaves it after two rotations.
type rig struct {
	t         *testing.T
	dir, fifo string
	logFile   string
	logs      *Logs
	task      *os.File
}

// brief is the patience of tests that only wait for it to run out.
const brief = 50 * time.Millisecond

func newRig(t *testing.T, patience time.Duration) *rig {
	t.Parallel()
	dir := t.TempDir()
	r := &rig{t: t, dir: dir, fifo: filepath.Join(dir, "logs", ".web.stdout.fifo"), logFile: filepath.Join(dir, "logs", "web.stdout.10")}
	for _, name := range []string{"web.stdout.9", "web.stdout.10", "web.stderr.11", "web.stdout.12.stdout.13"} {
		testkit.WriteFile(t, filepath.Join(dir, "logs", name), "")
	}
	testkit.NoError(t, unix.Mkfifo(r.fifo, 0o600))
	r.logs = testkit.Must(New(dir))
	r.logs.patience = patience
	r.task = testkit.Must(r.logs.Add(dir, r.fifo, -1, -1))
	t.Cleanup(func() { _ = r.task.Close() })
	return r
}

// collect starts a collector that pauses before each read. wait returns once the stream has ended.
func (r *rig) collect(pause time.Duration) (wait func()) {
	fifo := testkit.Must(os.Open(r.fifo))
	log := testkit.Must(os.OpenFile(r.logFile, os.O_WRONLY|os.O_APPEND, 0))
	done := make(chan struct{})
	go func() {
		defer close(done)
		for err := error(nil); err == nil; {
			time.Sleep(pause)
			_, err = io.CopyN(log, struct{ io.Reader }{fifo}, 32<<10)
		}
	}()
	return func() {
		<-done
		testkit.NoError(r.t, fifo.Close(), log.Close())
	}
}

func (r *rig) logged() []byte { return testkit.Must(os.ReadFile(r.logFile)) }

func (r *rig) wantWhole(want []byte) {
	r.t.Helper()
	if got := r.logged(); !bytes.Equal(got, want) || Dropped(r.dir) != 0 {
		r.t.Errorf("the log has %d bytes and %d were dropped, want all %d in their order", len(got), Dropped(r.dir), len(want))
	}
}

// lines returns numbered lines of 16 bytes.
func lines(size int) (output []byte) {
	for i := range size / 16 {
		output = fmt.Appendf(output, "%015d\n", i)
	}
	return output
}

func TestN2_ASlowCollectorGetsAllOutput(t *testing.T) {
	r := newRig(t, stallAfter)
	wait := r.collect(stallAfter / 25)
	output := lines(1 << 20) // it takes longer than stallAfter
	testkit.Must(r.task.Write(output))
	r.logs.Close()
	wait()
	r.wantWhole(output)
}

func TestN2_WithoutACollectorTheLogFileGetsTheOutput(t *testing.T) {
	for name, size := range map[string]int{"less than the FIFO holds": 160, "more": 1 << 20} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, brief)
			idle := testkit.Must(os.Open(r.fifo)) // as a collector that has seen an earlier stream's end
			defer func() { _ = idle.Close() }()
			testkit.Must(r.task.Write(lines(size)))
			r.logs.Close()
			r.wantWhole(lines(size))
		})
	}
}

func (r *rig) awaitLogged(size int) {
	r.t.Helper()
	for deadline := time.Now().Add(time.Minute); len(r.logged()) < size; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			r.t.Fatalf("the log has %d bytes, want %d while the task runs", len(r.logged()), size)
		}
	}
}

func TestN2_OutputSurvivesANewCollector(t *testing.T) {
	r := newRig(t, brief)
	output := lines(320)
	testkit.Must(r.task.Write(output[:160]))
	r.awaitLogged(160)
	wait := r.collect(0)
	testkit.Must(r.task.Write(output[160:]))
	r.logs.Close()
	wait()
	r.wantWhole(output)
}

func TestN2_WhatExceedsTheLimitIsCountedAndTheEndIsKept(t *testing.T) {
	r := newRig(t, brief)
	output := lines(appendedMax + 2<<20)
	testkit.Must(r.task.Write(output))
	time.Sleep(20 * returnWithin) // the task ends some time after its last line
	r.logs.Close()
	log, dropped := r.logged(), int(Dropped(r.dir))
	if len(log) > appendedMax+tailMax || len(log)+dropped != len(output) {
		t.Errorf("logged %d and dropped %d of %d bytes", len(log), dropped, len(output))
	}
	if !bytes.HasPrefix(log, output[:appendedMax-64<<10]) || !bytes.HasSuffix(log, output[len(output)-16:]) {
		t.Error("the log lacks the beginning or the last line")
	}
}

func TestANewCollectorRenewsTheLimit(t *testing.T) {
	r := newRig(t, brief)
	c := &collector{fifo: testkit.Must(OpenFIFO(r.dir, r.fifo)), absent: true, appended: appendedMax, tail: lines(160), drop: r.logs.drop}
	defer func() { _ = c.fifo.Close() }()
	c.write([]byte("read at once"))
	readWaiting(c.fifo)
	c.check()
	if c.absent || c.appended != 0 || len(c.tail) > 0 || Dropped(r.dir) != 160 {
		t.Errorf("got %+v, want a collector that is back", c)
	}
	r.logs.Close()
}

func TestRootAppendsOnlyToARegularLogFile(t *testing.T) {
	for name, plant := range map[string]func(path, victim string) error{
		"a link":  func(path, victim string) error { return os.Symlink(victim, path) },
		"a FIFO":  func(path, _ string) error { return unix.Mkfifo(path, 0o600) },
		"nothing": func(string, string) error { return nil },
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t, brief)
			victim := filepath.Join(t.TempDir(), "victim")
			testkit.WriteFile(t, victim, "")
			testkit.NoError(t, os.Remove(r.logFile), os.Remove(filepath.Join(r.dir, "logs", "web.stdout.9")), plant(r.logFile, victim))
			testkit.Must(r.task.Write(lines(160)))
			r.logs.Close()
			if written := testkit.Must(os.ReadFile(victim)); len(written) > 0 || Dropped(r.dir) != 160 {
				t.Errorf("wrote %q elsewhere, and counted %d bytes as dropped", written, Dropped(r.dir))
			}
		})
	}
}

// BenchmarkThroughput compares a stream with a task that writes to the FIFO itself.
func BenchmarkThroughput(b *testing.B) {
	for _, way := range []string{"direct", "copied"} {
		b.Run(way, func(b *testing.B) {
			dir := b.TempDir()
			path := filepath.Join(dir, "fifo")
			testkit.NoError(b, unix.Mkfifo(path, 0o600))
			task := testkit.Must(OpenFIFO(dir, path))
			defer func() { _ = task.Close() }()
			collector := testkit.Must(os.Open(path))
			defer func() { _ = collector.Close() }()
			go func() { _, _ = io.Copy(io.Discard, collector) }()
			logs := testkit.Must(New(dir))
			defer logs.Close()
			output := task
			if way == "copied" {
				output = testkit.Must(logs.Add(dir, path, -1, -1))
				defer func() { _ = output.Close() }()
			}
			chunk := lines(4 << 10)
			b.SetBytes(int64(len(chunk)))
			for b.Loop() {
				testkit.Must(output.Write(chunk))
			}
		})
	}
}
