package batchinit

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"testing/iotest"
	"time"

	"github.com/joulecloud/joule/driver/dirstream"
	"github.com/joulecloud/joule/internal/testkit"
)

// rig is a task's directories, whose command is a child of the test, and a receiver's copy of them.
type rig struct {
	Files
	t     testing.TB
	have  Copy
	slots map[string]string // the directory with each slot's /out
	saved string            // the directory with the checkpoint
}

func newRig(t testing.TB) *rig {
	root, err := filepath.EvalSymlinks(t.TempDir())
	testkit.NoError(t, err, os.Mkdir(root+CheckpointDir, 0o755), os.Mkdir(root+OutDir, 0o755))
	return &rig{Files: Files{Root: root, TaskDir: root, Init: os.Getpid()}, t: t, slots: map[string]string{}}
}

// start runs a script. Each `step` in it waits for one call of next, which returns at the following step.
func (r *rig) start(script string) (next func()) {
	cmd := exec.CommandContext(r.t.Context(), "sh", "-c", "exec 8>&1; step() { echo >&8; read -r _; }\n"+script+"\nstep")
	cmd.Dir, cmd.SysProcAttr = r.Root, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	testkit.NoError(r.t, inErr, outErr, cmd.Start())
	r.t.Cleanup(func() { _ = cmd.Wait() })
	steps := bufio.NewReader(out)
	await := func() {
		_, err := steps.ReadString('\n')
		testkit.NoError(r.t, err)
	}
	await()
	return func() {
		_, err := io.WriteString(in, "\n")
		testkit.NoError(r.t, err)
		await()
	}
}

func (r *rig) receiver() Receiver {
	unpack := func(archive io.Reader) (string, error) {
		dir := r.t.TempDir()
		_, err := dirstream.Unpack(archive, dir, dirstream.AllLinks)
		return dir, err
	}
	return Receiver{
		Read: func(_ context.Context, _, argument string, consume func(io.Reader) error) error {
			output, w := io.Pipe()
			done := make(chan struct{})
			go func() {
				defer close(done)
				w.CloseWithError(r.Save(argument, w))
			}()
			err := consume(output)
			_ = output.Close()
			<-done
			return err
		},
		StoreOut: func(slot string, archive io.Reader) error {
			dir, err := unpack(archive)
			if err == nil {
				r.slots[slot] = dir
			}
			return err
		},
		StoreCheckpoint: func(archive io.Reader) error {
			dir, err := unpack(archive)
			if err == nil {
				r.saved = dir
			}
			return err
		},
	}
}

func (r *rig) save() SaveAnswer {
	r.t.Helper()
	answer, err := r.receiver().Save(r.t.Context(), SaveRequest{Have: r.have, WithOut: true})
	testkit.NoError(r.t, err)
	r.have = answer.Copy
	return answer
}

// copyOf returns a file of the receiver's copy.
func (r *rig) copyOf(name string) string {
	dir, file, _ := strings.Cut(name, "/")
	text, _ := os.ReadFile(filepath.Join(map[string]string{"checkpoint": r.saved, "out": r.slots[r.have.Slot]}[dir], file))
	return string(text)
}

func TestWhichOpenFilesHoldACopyBack(t *testing.T) {
	for name, c := range map[string]struct {
		script  string
		openFor time.Duration
		want    string
	}{
		"a checkpoint that is overwritten":  {"exec 3>checkpoint/last.pt; printf half >&3", 5 * time.Minute, "/checkpoint/last.pt"},
		"a model that is overwritten":       {`exec 3>out/best.pt; printf 'ha\0' >&3`, 5 * time.Minute, "/out/best.pt"},
		"a new checkpoint":                  {"exec 3>checkpoint/epoch-2.pt", time.Minute, "/checkpoint/epoch-2.pt"},
		"a table that is overwritten":       {"exec 3>out/best.pt; echo a,b >&3", 0, "/out/best.pt"},
		"a redirected output":               {"exec 3>out/log; echo text >&3", textWait, ""},
		"a log beside the checkpoints":      {"exec 3>checkpoint/log", newFileWait, ""},
		"a log that is appended to":         {"exec 3>>checkpoint/last.pt", 0, ""},
		"a database":                        {`printf 'SQLite format 3\0' >checkpoint/db; exec 3<>checkpoint/db 4<>checkpoint/db-wal`, 0, ""},
		"a zip file, which is read too":     {"exec 3<>checkpoint/last.pt", 0, "/checkpoint/last.pt"},
		"a file that is read":               {"exec 3<checkpoint/last.pt", 0, ""},
		"a file that was deleted":           {"exec 3>checkpoint/tmp; rm checkpoint/tmp", 0, ""},
		"a file elsewhere, by a grandchild": {"(exec 3>outside; step) ", 0, ""},
		"a checkpoint, by a grandchild":     {"(exec 3>checkpoint/last.pt; step) ", 0, "/checkpoint/last.pt"},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			next := r.start("echo whole >checkpoint/last.pt; echo whole >out/best.pt; step\n" + c.script)
			h := r.readHistory()
			h.Files = r.describeFiles(true)
			next()
			r.halfWritten(h, true)
			for name := range h.OpenSince {
				h.OpenSince[name] = time.Now().Add(-c.openFor)
			}
			if got := r.halfWritten(h, true); got != c.want {
				t.Errorf("got %q, want %q", got, c.want)
			}
		})
	}
}

func TestALogIsKnownUntilItIsRewritten(t *testing.T) {
	r := newRig(t)
	next := r.start("exec 3>checkpoint/log; echo one >&3; step; echo two >&3; step; exec 3>checkpoint/log; echo another text >&3")
	h := r.readHistory()
	h.Files = r.describeFiles(true)
	for _, want := range []string{"", "/checkpoint/log"} {
		next()
		if got := r.halfWritten(h, true); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

// The command saves all the time, in place and in both directories.
func TestEveryCopyIsOfOneMoment(t *testing.T) {
	r := newRig(t)
	r.start(`epoch() { { printf "$1 "; echo "$1" >>out/rows; echo whole; } >checkpoint/state; }
		epoch 1; (i=1; while :; do i=$((i + 1)); epoch $i; sleep 0.3; done) &`)
	for range 4 {
		if answer := r.save(); answer.Skipped != "" {
			t.Fatal(answer.Skipped)
		}
		rows := strings.Count(r.copyOf("out/rows"), "\n")
		if got := r.copyOf("checkpoint/state"); got != fmt.Sprint(rows, " whole\n") {
			t.Errorf("the checkpoint is %q beside %d rows", got, rows)
		}
		time.Sleep(200 * time.Millisecond)
	}
	if running := descendants(r.Init); len(running) == 0 || !running[0].isRunning() {
		t.Error("the command is still paused")
	}
}

func TestPlan(t *testing.T) {
	dir := func(fingerprint string) summary { return summary{fingerprint: fingerprint} }
	have := Copy{Checkpoint: "c", Out: "o", Slot: SlotA}
	for name, c := range map[string]struct {
		request SaveRequest
		now     summaries
		want    string
	}{
		"nothing has changed":       {SaveRequest{Have: have}, summaries{dir("c"), dir("o")}, "out-a false false"},
		"both have changed":         {SaveRequest{Have: have}, summaries{dir("C"), dir("O")}, "out-b true true"},
		"only /out has":             {SaveRequest{Have: have}, summaries{dir("c"), dir("O")}, "out-a true false"},
		"only the checkpoint has":   {SaveRequest{Have: have}, summaries{dir("C"), dir("o")}, "out-a false true"},
		"the task's first copy":     {SaveRequest{Have: Copy{Checkpoint: "c", Out: "o"}}, summaries{dir("c"), dir("O")}, "out-a true true"},
		"there is no checkpoint":    {SaveRequest{Have: Copy{Checkpoint: "c"}}, summaries{summary{fingerprint: "c", isEmpty: true}, dir("O")}, " false false"},
		"large results were stored": {SaveRequest{Have: have, ResultsFetched: true}, summaries{dir("C"), summary{fingerprint: "O", bytes: 1 << 30}}, " false true"},
	} {
		c.request.WithOut = true
		answer := plan(c.request, c.now)
		if got := fmt.Sprint(answer.Copy.Slot, " ", answer.HasOut, answer.HasCheckpoint); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

func TestALargeFileThatIsOverwrittenOnItsWayIsCopiedNextTime(t *testing.T) {
	r := newRig(t)
	r.Init = 0
	model := r.Root + CheckpointDir + "/model"
	overwrite := func(text string, at time.Time) {
		testkit.NoError(t, os.WriteFile(model, []byte(text), 0o644), os.Truncate(model, 17<<20), os.Chtimes(model, at, at))
	}
	overwrite("first", time.Unix(1, 0))
	receiver := r.receiver()
	storeOut := receiver.StoreOut
	receiver.StoreOut = func(slot string, archive io.Reader) error {
		overwrite("later", time.Now().Add(-time.Hour))
		return storeOut(slot, archive)
	}
	_, err := receiver.Save(t.Context(), SaveRequest{WithOut: true})
	if !errors.As(err, new(dirstream.OverwrittenError)) || r.saved != "" {
		t.Fatalf("got %v, and the copy %q", err, r.saved)
	}
	overwrite("again", time.Unix(2, 0))
	_, err = receiver.Save(t.Context(), SaveRequest{WithOut: true})
	if got := r.copyOf("checkpoint/model"); err != nil || !strings.HasPrefix(got, "again") {
		t.Errorf("got %.5q, %v", got, err)
	}
}

func TestWhichEndsLeaveTheLastCopy(t *testing.T) {
	const notStopped = "-"
	for name, c := range map[string]struct {
		writingAtStop string
		exit          int
		content, want string
	}{
		"success":                         {notStopped, 0, "", ""},
		"a failure after a save":          {notStopped, 1, "whole and more", ""},
		"an exception within a save":      {notStopped, 1, "ha", "has shrunk"},
		"out of memory":                   {notStopped, 137, "whole", "was killed"},
		"a segmentation fault":            {notStopped, 139, "whole", "was killed"},
		"a stop between two saves":        {"", 143, "less", ""},
		"a stop that is answered by one":  {"", 0, "whole and more", ""},
		"a stop that isn't heeded":        {"", 137, "whole", "was killed"},
		"a stop within a save":            {"/checkpoint/state", 143, "whole and", "while it wrote /checkpoint/state"},
		"a handler that exits within one": {"/checkpoint/state", 0, "whole and", "while it wrote"},
	} {
		r := newRig(t)
		state := r.Root + CheckpointDir + "/state"
		testkit.NoError(t, os.WriteFile(state, []byte("whole"), 0o644))
		r.guarded(func() int {
			testkit.NoError(t, os.WriteFile(state, []byte(c.content), 0o644))
			if c.writingAtStop != notStopped {
				activeGuard.Load().writingAtStop.Store(&c.writingAtStop)
			}
			return c.exit
		})
		answer := r.save()
		if !strings.Contains(answer.Skipped, c.want) || answer.HasCheckpoint != (c.want == "") {
			t.Errorf("%s: got %+v, want %q", name, answer, c.want)
		}
	}
}

func TestAKilledRequestLeavesNothingPaused(t *testing.T) {
	r := newRig(t)
	next := r.start("step")
	p := r.pause()
	const neverAPid = "4194305"
	testkit.NoError(t, os.Rename(p.file, filepath.Join(r.TaskDir, pausedPrefix+neverAPid)))
	if descendants(r.Init)[0].isRunning() {
		t.Error("the command wasn't paused")
	}
	r.resumeAbandoned()
	next()
}

func TestOlderInitSendsItsCheckpoint(t *testing.T) {
	var got []byte
	receiver := Receiver{
		Read: func(_ context.Context, verb, _ string, consume func(io.Reader) error) error {
			if verb == Save {
				return consume(iotest.ErrReader(errors.New(`exit status 1: "joule-init: unknown request \"save\""`)))
			}
			return consume(strings.NewReader(verb))
		},
		StoreCheckpoint: func(archive io.Reader) (err error) {
			got, err = io.ReadAll(archive)
			return err
		},
	}
	answer, err := receiver.Save(t.Context(), SaveRequest{WithOut: true})
	if err != nil || string(got) != Get || answer.Copy != (Copy{Checkpoint: Fingerprint}) {
		t.Errorf("got %q, %+v, %v", got, answer, err)
	}
}

func FuzzFrames(f *testing.F) {
	f.Add([]byte("\x00\x00\x00\x02ab\x00\x00\x00\x00"))
	f.Add([]byte("\x00\x00\x00\x02ab"))
	f.Add([]byte("\xff\xff\xff\xffa"))
	f.Fuzz(func(t *testing.T, stream []byte) {
		_, err := io.ReadAll(&frameReader{from: bytes.NewReader(stream)})
		if err == nil && !bytes.Contains(stream, make([]byte, 4)) {
			t.Error("an archive without its last frame counts as whole")
		}
	})
}
