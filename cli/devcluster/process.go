package devcluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/joulecloud/joule/driver/oci"
)

// Process is one daemon of the cluster: a child in a session of its own. So a terminal's Ctrl-C
// reaches only us, and where the kernel shares the cores by session, a Nomad client that starts
// many tasks doesn't delay the settlement servers.
type Process struct {
	Name string
	args []string
	log  string
	tmp  string // its directory for temporary files
	link *Link  // whose network it is in; nil: this machine's

	attached bool // the kernel kills it when this process ends
	guarded  bool // the command is a guard, and the daemon is its child

	mu     sync.Mutex
	cmd    *exec.Cmd
	done   chan struct{} // closed when cmd has been waited for
	err    error         // of the wait
	killed bool          // Kill was called since the last Start
}

// NewProcess prepares a process outside any Cluster, with its log and temporary files in dir.
// The kernel kills it when the calling process ends, since no later cluster would clean it up.
func NewProcess(name, dir string, args ...string) *Process {
	return &Process{Name: name, args: args, log: filepath.Join(dir, name+".log"), tmp: filepath.Join(dir, tmpDir, name), attached: true}
}

// tmpVariable names the directory of the cluster to all that a daemon starts, so
// that nobody's child is overlooked, and the sockets of Nomad's plugins go with it.
const tmpVariable = "TMPDIR="

// environment is all that a daemon of the cluster inherits: variables of the
// caller's shell (AWS_CA_BUNDLE, NOMAD_*, proxies) keep Nomad from starting or
// make a run depend on the machine. GOGC is passed on, so that a small machine can trade memory for CPU time.
func environment() []string {
	env := []string{"PATH=" + os.Getenv("PATH"), "HOME=" + os.Getenv("HOME"), "LANG=C.UTF-8"}
	if percent := os.Getenv("GOGC"); percent != "" {
		env = append(env, "GOGC="+percent)
	}
	return env
}

// Start starts the process; its output is appended to its log file.
func (p *Process) Start() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := os.MkdirAll(p.tmp, 0o755); err != nil {
		return err
	}
	out, err := os.OpenFile(p.log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer out.Close()
	cmd := exec.Command(p.args[0], p.args[1:]...)
	cmd.Env = append(environment(), tmpVariable+p.tmp)
	cmd.Stdout, cmd.Stderr = out, out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	start := cmd.Start
	if p.link != nil {
		start = func() error { return oci.InNetwork(p.link.Path(), cmd.Start) }
	}
	started, done := make(chan error), make(chan struct{})
	go func() {
		if p.attached {
			// The signal comes when the starting thread ends, so this goroutine keeps that thread.
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
		}
		err := start()
		started <- err
		if err != nil {
			return
		}
		err = cmd.Wait()
		p.mu.Lock()
		p.err = err
		p.mu.Unlock()
		close(done)
	}()
	if err := <-started; err != nil {
		return fmt.Errorf("start %s: %w", p.Name, err)
	}
	p.cmd, p.done, p.killed = cmd, done, false
	return nil
}

// Running reports whether the process has been started and hasn't ended.
func (p *Process) Running() bool {
	done := p.Done()
	select {
	case <-done:
		return false
	default:
		return done != nil
	}
}

// Died returns an error with the end of the log if the process has ended without a call of Kill.
func (p *Process) Died() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.done:
		if !p.killed {
			return fmt.Errorf("%s ended by itself: %v\n%s", p.Name, p.err, p.tail())
		}
	default:
	}
	return nil
}

// Pid is the process's id; 0 before Start.
func (p *Process) Pid() int {
	started := p.startedPid()
	if !p.guarded || !p.Running() {
		return started
	}
	family := withDescendants([]int{started})
	if len(family) == 1 { // the guard is starting or ending
		return started
	}
	return family[1]
}

// startedPid is the id of the command that Start has run.
func (p *Process) startedPid() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return 0
	}
	return p.cmd.Process.Pid
}

// Family are the processes that this one and its earlier runs started, and theirs,
// as far as these keep their environment: an agent's plugin outlives it.
// An agent's family includes hostd, but no shim, relay or task.
func (p *Process) Family() []int {
	own, guard := p.Pid(), p.startedPid()
	var pids []int
	files, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, f := range files {
		pid, err := strconv.Atoi(filepath.Base(filepath.Dir(f)))
		if b, readErr := os.ReadFile(f); errors.Join(err, readErr) == nil && pid != own && pid != guard && strings.Contains("\x00"+string(b), "\x00"+tmpVariable+p.tmp+"\x00") {
			pids = append(pids, pid)
		}
	}
	return pids
}

// Done is closed when the process has ended.
func (p *Process) Done() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.done
}

// Signal sends a signal to the process, not to its children.
func (p *Process) Signal(sig os.Signal) error {
	if pid := p.Pid(); pid != p.startedPid() && sig != syscall.SIGTERM { // a guard passes SIGTERM on
		daemon, err := os.FindProcess(pid)
		if err != nil {
			return err
		}
		return daemon.Signal(sig)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return errors.New("not started")
	}
	return p.cmd.Process.Signal(sig)
}

// Stop ends the process with SIGTERM, after the grace with SIGKILL, and waits
// until it has ended.
func (p *Process) Stop(grace time.Duration) error {
	if !p.Running() {
		return nil
	}
	if err := p.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("stop %s: %w", p.Name, err)
	}
	select {
	case <-p.Done():
		return nil
	case <-time.After(grace):
	}
	if err := p.Kill(); err != nil {
		return fmt.Errorf("stop %s: %w", p.Name, err)
	}
	return fmt.Errorf("%s did not end within %s of SIGTERM and was killed", p.Name, grace)
}

// Kill ends the process with SIGKILL and waits until it has ended.
func (p *Process) Kill() error {
	p.mu.Lock()
	p.killed = true
	p.mu.Unlock()
	if err := p.Signal(syscall.SIGKILL); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	if p.guarded && p.Running() { // the guard could take the kill for an overload, and start the daemon again
		p.mu.Lock()
		_ = p.cmd.Process.Kill() // it may have ended
		p.mu.Unlock()
	}
	<-p.Done()
	return nil
}

// tail is the end of the process's log, for an error that a person reads.
func (p *Process) tail() string {
	b, err := os.ReadFile(p.log)
	if err != nil {
		return err.Error()
	}
	lines := bytes.Split(bytes.TrimSpace(b), []byte("\n"))
	if len(lines) > 15 {
		lines = lines[len(lines)-15:]
	}
	return string(bytes.Join(lines, []byte("\n")))
}

// stepLimit bounds each wait and each command of a cluster's start.
const stepLimit = 90 * time.Second

// until polls check until it returns nil, the process ends, ctx does or stepLimit has passed.
// The error then holds check's last one and the end of the log.
func (p *Process) until(ctx context.Context, what string, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	var last error
	for {
		began := time.Now()
		err := check(ctx)
		if err == nil {
			return nil
		}
		if last == nil || ctx.Err() == nil { // a check that the deadline cut short says less
			last = err
		}
		// On a slow machine, constant checks would take the CPU from what they wait for.
		pause := min(max(10*time.Since(began), 50*time.Millisecond), time.Second)
		select {
		case <-time.After(pause):
		case <-p.Done():
			return fmt.Errorf("%s ended while waiting for %s (%v); the end of %s:\n%s", p.Name, what, err, p.log, p.tail())
		case <-ctx.Done():
			return fmt.Errorf("%s: no %s: %w (%w); the end of %s:\n%s", p.Name, what, ctx.Err(), last, p.log, p.tail())
		}
	}
}

// run runs a command to its end and returns what it printed.
func run(ctx context.Context, env []string, args ...string) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, stepLimit)
	defer cancel()
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Env = append(environment(), env...)
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	if err := cmd.Run(); err != nil {
		return out.Bytes(), fmt.Errorf("%s %s: %w\n%s%s", filepath.Base(args[0]), args[1], err, out.Bytes(), errOut.Bytes())
	}
	return out.Bytes(), nil
}

// writeFile writes a configuration file of the cluster.
func writeFile(path, format string, args ...any) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	_, err = fmt.Fprintf(f, format, args...)
	return errors.Join(err, f.Close())
}

// say prints one line of progress.
func say(out io.Writer, format string, args ...any) {
	fmt.Fprintf(out, format+"\n", args...)
}
