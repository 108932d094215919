package procevent

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/procevent/tracetest"
	"github.com/joulecloud/joule/tools/testneeds"
)

// stampedStart is one exec, as each source stamped it.
type stampedStart struct{ bpfNs, connectorNs int64 }

// startRepeatedly has one shell execute itself n times, each time under a new Watcher.
// That is the cheapest real exec.
func startRepeatedly(n int) (pid int, starts []stampedStart, err error) {
	const script = `echo; read x && exec /bin/sh -c "$0" "$0"`
	cmd := exec.Command("/bin/sh", "-c", script, script)
	cmd.Env = []string{}
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	if err := errors.Join(inErr, outErr); err != nil {
		return 0, nil, err
	}
	if err := cmd.Start(); err != nil {
		return 0, nil, err
	}
	defer func() {
		_ = in.Close()
		_ = cmd.Wait()
	}()
	for range n {
		if _, err := out.Read(make([]byte, 1)); err != nil {
			return 0, nil, err
		}
		w, err := Watch(cmd.Process.Pid, Options{})
		if err != nil {
			return 0, nil, err
		}
		connector := w.conn
		_, writeErr := in.Write([]byte("\n"))
		stamp, err := w.Exec(time.Minute)
		w.Close()
		if writeErr != nil || err != nil || stamp.Source != SourceBPF {
			return 0, nil, fmt.Errorf("got a stamp by %q, want BPF's: %w", stamp.Source, errors.Join(writeErr, err, w.Missing()))
		}
		starts = append(starts, stampedStart{bpfNs: stamp.MonoNs, connectorNs: connector.exec})
	}
	return cmd.Process.Pid, starts, nil
}

// startErrors is how far each source's stamps are from the observer's.
type startErrors struct{ bpf, connector []time.Duration }

// measureStarts runs n starts in each of several shells at once, and adds their errors.
func (e *startErrors) measureStarts(b *testing.B, obs *tracetest.Observer, shells, n int) {
	pids, starts, errs := make([]int, shells), make([][]stampedStart, shells), make([]error, shells)
	var wg sync.WaitGroup
	for i := range shells {
		wg.Go(func() { pids[i], starts[i], errs[i] = startRepeatedly(n) })
	}
	wg.Wait()
	if err := errors.Join(errs...); err != nil {
		b.Fatal(err)
	}
	for i, pid := range pids {
		seen := obs.Events(b, pid)
		if len(seen) != n+2 {
			b.Fatalf("the observer has %d events, want the shell's first exec, %d starts and an exit", len(seen), n)
		}
		for j, s := range starts[i] {
			e.bpf = append(e.bpf, time.Duration(s.bpfNs-seen[j+1].MonoNs).Abs())
			e.connector = append(e.connector, time.Duration(s.connectorNs-seen[j+1].MonoNs).Abs())
		}
	}
	obs.Clear(b)
}

// reportErrors reports one source's errors, and returns how many are over 1 ms.
func reportErrors(b *testing.B, source Source, errs []time.Duration) (over int) {
	slices.Sort(errs)
	within, _ := slices.BinarySearch(errs, time.Millisecond+1)
	over = len(errs) - within
	report := func(name string, d time.Duration) {
		b.ReportMetric(float64(d)/float64(time.Microsecond), string(source)+"-"+name+"-µs")
	}
	report("p50", errs[len(errs)/2])
	report("p99.99", errs[len(errs)*9999/10000])
	report("worst", errs[len(errs)-1])
	b.ReportMetric(float64(over), string(source)+"-over-1ms")
	return over
}

// Rule U5: beside a busy loop for each core, every start is stamped within 1 ms of the
// time that tracefs records. The connector's stamps of the same starts show what a kernel
// without BPF gets. -benchtime 100000x sets the number of starts.
func BenchmarkStartStampsUnderLoad(b *testing.B) {
	needBPF(b)
	// The kernel may wait for RCU when a tracepoint gets its first or second probe. Two idle
	// watchers save each start that wait.
	for range 2 {
		w, err := Watch(os.Getpid(), Options{})
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(w.Close)
	}
	obs := tracetest.New(b)
	busy(b, runtime.NumCPU())
	const shells, startsPerShell = 8, 125 // a round fits in the observer's buffer
	var e startErrors
	for len(e.bpf) < b.N {
		left := b.N - len(e.bpf)
		e.measureStarts(b, obs, shells, min(startsPerShell, (left+shells-1)/shells))
	}
	reportErrors(b, SourceConnector, e.connector)
	if over := reportErrors(b, SourceBPF, e.bpf); over > 0 {
		b.Errorf("%d of %d starts are more than 1 ms off, the worst by %v; the connector's worst is %v", over, len(e.bpf), slices.Max(e.bpf), slices.Max(e.connector))
	}
}

func needBPF(tb testing.TB) {
	tb.Helper()
	testneeds.Root(tb)
	w, err := Watch(os.Getpid(), Options{})
	if err != nil {
		tb.Fatal(err)
	}
	defer w.Close()
	// Only a kernel that refuses the exit's program too is a reason to skip.
	if w.conn == nil || w.ExitWordFD() < 0 {
		tb.Skipf("needs BPF and the process connector: %v", w.Missing())
	}
}

// A process can lose its core between the tracepoint and the connector. A ptrace stop lies
// exactly there (exec_binprm in fs/exec.c), so the test can make that happen every time.
func TestStartOfAProcessThatIsHeldUpInItsExec(t *testing.T) {
	needBPF(t)
	obs := tracetest.New(t)
	cmd, open := gated(t, "/bin/true")
	pid := cmd.Process.Pid
	w, err := Watch(pid, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	connector := w.conn

	runtime.LockOSThread() // the tracer is a thread
	defer runtime.UnlockOSThread()
	if _, _, errno := unix.Syscall6(unix.SYS_PTRACE, unix.PTRACE_SEIZE, uintptr(pid), 0, unix.PTRACE_O_TRACEEXEC, 0, 0); errno != 0 {
		t.Skipf("needs ptrace: %v", errno)
	}
	open()
	awaitExecStop(t, pid)
	const heldUp = 4 * time.Millisecond // one tick of the scheduler at 250 Hz
	time.Sleep(heldUp)
	if err := unix.PtraceDetach(pid); err != nil {
		t.Fatal(err)
	}

	start, err := w.Exec(time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	_ = cmd.Wait()
	want, _ := lastRun(t, obs, pid)
	if late := time.Duration(connector.exec - want); late < heldUp {
		t.Fatalf("the connector's stamp is %v late, so the process wasn't held up before it", late)
	}
	if off := time.Duration(start.MonoNs - want); off.Abs() > time.Millisecond {
		t.Errorf("the start, stamped by %s, is %v off, want within 1 ms", start.Source, off)
	}
}

// awaitExecStop returns once a traced process has stopped in its exec. It passes signals on.
func awaitExecStop(t *testing.T, pid int) {
	t.Helper()
	for {
		var status unix.WaitStatus
		_, err := unix.Wait4(pid, &status, 0, nil)
		if errors.Is(err, unix.EINTR) {
			continue
		}
		if err != nil || !status.Stopped() {
			t.Fatalf("got status %#x and %v, want a stop", status, err)
		}
		if status.TrapCause() == unix.PTRACE_EVENT_EXEC {
			return
		}
		if err := unix.PtraceCont(pid, int(status.StopSignal())); err != nil {
			t.Fatal(err)
		}
	}
}

// An entrypoint that executes the real program doesn't move the start, however late the
// watcher looks.
func TestStartIsTheFirstExec(t *testing.T) {
	needBPF(t)
	obs := tracetest.New(t)
	cmd, open := gated(t, "/bin/sh", "-c", "sleep 0.02; exec /bin/true")
	w, err := Watch(cmd.Process.Pid, Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	open()
	_ = cmd.Wait()
	start, err := w.Exec(time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	want, _ := lastRun(t, obs, cmd.Process.Pid)
	if off := time.Duration(start.MonoNs - want); start.Source != SourceBPF || off.Abs() > time.Millisecond {
		t.Errorf("the start, stamped by %s, is %v off; want BPF's stamp within 1 ms", start.Source, off)
	}
}
