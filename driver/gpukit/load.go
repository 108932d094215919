package gpukit

import (
	"bufio"
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	loadMiB     = 256
	loadOn      = 700 * time.Millisecond
	loadOff     = 700 * time.Millisecond
	loadReadyIn = 45 * time.Second // many GPUs without persistence mode take long
	loadEndWait = 5 * time.Second
)

// pytorchLoad is a PyTorch script with the same behaviour and output as joule-gpu-load.
//
//go:embed load/pytorch.py
var pytorchLoad string

// busyInterval is a time during which the load kept the GPU busy, in Unix µs.
type busyInterval struct{ from, until uint64 }

// load is a process whose use of a GPU is known.
type load struct {
	kind  string
	pid   uint32
	bytes uint64
	began time.Time // before it was started
	ready time.Time // it holds its memory

	cmd   *exec.Cmd
	ended chan struct{}

	mu   sync.Mutex
	busy []busyInterval
	err  error
}

// startLoad starts a load on a GPU or MIG device, with joule-gpu-load or else PyTorch. It
// returns once the load has allocated its memory.
func startLoad(ctx context.Context, cfg Config, uuid string) (*load, error) {
	args := []string{strconv.Itoa(loadMiB), seconds(cfg.Window), millis(loadOn), millis(loadOff)}
	var errs []error
	for _, c := range []struct {
		kind, path string
		args       []string
	}{
		{"a kernel of our own", cfg.LoadProgram, append([]string{cfg.CUDALibrary}, args...)},
		{"PyTorch", cfg.Python, append([]string{"-c", pytorchLoad}, args...)},
	} {
		if c.path == "" {
			continue
		}
		l := &load{kind: c.kind, cmd: exec.CommandContext(ctx, c.path, c.args...)}
		l.cmd.Env = append(os.Environ(), "CUDA_VISIBLE_DEVICES="+uuid)
		err := l.start()
		if err == nil {
			return l, nil
		}
		errs = append(errs, fmt.Errorf("%s: %w", c.kind, err))
	}
	if len(errs) == 0 {
		errs = append(errs, errors.New("there is no program for it"))
	}
	return nil, errors.Join(errs...)
}

func seconds(d time.Duration) string { return strconv.Itoa(int(d / time.Second)) }
func millis(d time.Duration) string  { return strconv.Itoa(int(d / time.Millisecond)) }

func (l *load) start() error {
	out, err := l.cmd.StdoutPipe()
	if err != nil {
		return err
	}
	var stderr tail
	l.cmd.Stderr = &stderr
	l.began = time.Now()
	if err := l.cmd.Start(); err != nil {
		return err
	}
	l.ended = make(chan struct{})
	ready := make(chan struct{})
	go func() {
		defer close(l.ended)
		done := false
		for sc := bufio.NewScanner(out); sc.Scan(); {
			var a, b uint64
			switch line := sc.Text(); {
			case scan(line, "ready %d %d", &a, &b) && l.ready.IsZero():
				l.pid, l.bytes, l.ready = uint32(a), b, time.Now()
				close(ready)
			case scan(line, "busy %d %d", &a, &b):
				l.mu.Lock()
				l.busy = append(l.busy, busyInterval{a, b})
				l.mu.Unlock()
			case line == "done":
				done = true
			}
		}
		err := l.cmd.Wait()
		if err == nil && !done {
			err = errors.New("it ended early")
		}
		if text := stderr.lastLine(); err != nil && text != "" {
			err = fmt.Errorf("%w: %s", err, text)
		}
		l.mu.Lock()
		l.err = err
		l.mu.Unlock()
	}()
	timer := time.NewTimer(loadReadyIn)
	defer timer.Stop()
	select {
	case <-ready:
		return nil
	case <-l.ended:
		if l.err == nil {
			return errors.New("it ended before it began")
		}
		return l.err
	case <-timer.C:
		l.stop()
		return fmt.Errorf("it did not begin within %v", loadReadyIn)
	}
}

func scan(line, format string, a, b *uint64) bool {
	_, err := fmt.Sscanf(line, format, a, b)
	return err == nil
}

// stop kills the load. It waits at most loadEndWait, since the process may hang in the
// kernel.
func (l *load) stop() {
	_ = l.cmd.Process.Kill() // it may have ended
	timer := time.NewTimer(loadEndWait)
	defer timer.Stop()
	select {
	case <-l.ended:
	case <-timer.C:
	}
}

// result returns the busy intervals of a load that has ended.
func (l *load) result() ([]busyInterval, error) {
	select {
	case <-l.ended:
	default:
		return nil, errors.New("it can't be ended: NVIDIA's driver may hang")
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.busy, l.err
}

// busyMs sums the parts of the intervals between from and until, which are in Unix µs.
func busyMs(busy []busyInterval, from, until uint64) uint64 {
	var us uint64
	for _, s := range busy {
		if a, b := max(s.from, from), min(s.until, until); a < b {
			us += b - a
		}
	}
	return us / 1000
}

// tail keeps the end of a process's output.
type tail struct {
	mu sync.Mutex
	b  []byte
}

func (t *tail) Write(b []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.b = append(t.b, b...)
	t.b = t.b[max(0, len(t.b)-4096):]
	return len(b), nil
}

func (t *tail) lastLine() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	text := strings.TrimSpace(string(t.b))
	return text[strings.LastIndexByte(text, '\n')+1:]
}
