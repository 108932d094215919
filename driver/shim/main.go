package shim

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/cgroup"
	"github.com/joulecloud/joule/driver/internal/tasklogs"
	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/oci"
	"github.com/joulecloud/joule/driver/procevent"
	"github.com/joulecloud/joule/driver/statefile"
)

// Times that bound what the shim waits for before a task runs.
const (
	createTimeout  = 2 * time.Minute
	execTimeout    = 10 * time.Second
	permitTimeout  = 2 * time.Minute // by then a hostd that was killed is back
	cleanupTimeout = 30 * time.Second
)

// The shim's own files besides those of the contract.
const (
	pidFile        = "init.pid"
	runtimeLogFile = "runtime.log"
)

// Run is the shim's program: its arguments are the task's directory, and earlyArg.
func Run(args []string) int {
	if len(args) == 0 || len(args) > 2 || len(args) == 2 && args[1] != earlyArg {
		fmt.Fprintln(os.Stderr, "usage: joule-shim DIR (started by joule hostd, not by hand)")
		return 2
	}
	if len(args) == 2 && !awaitBegin() {
		return 0
	}
	return Main(args[0])
}

// Main is the shim: it runs the task that dir describes, to its end. It returns
// the process's exit code: 0 once exit.json is on disk, whatever became of the
// task.
func Main(dir string) int {
	logger := log.New(os.Stderr, "", log.LstdFlags|log.Lmicroseconds|log.LUTC)
	// Caught and dropped: whoever ends the agent's processes doesn't mean the
	// task. Ignored they must not be, since the task would inherit that.
	dropped := make(chan os.Signal, 1)
	signal.Notify(dropped, unix.SIGTERM, unix.SIGHUP, unix.SIGINT, unix.SIGQUIT, unix.SIGPIPE)

	// The runtime makes mount points in the task's root, which the task must be
	// able to reach; systemd starts hostd with a umask of 077.
	unix.Umask(0o022)

	shareQueues()

	s, err := open(dir, logger)
	if err != nil {
		logger.Printf("open: %v", err)
		if err := statefile.Write(filepath.Join(dir, ExitFile), &Exit{Error: err.Error()}); err != nil {
			logger.Printf("%v", err)
		}
		return 1
	}
	exit := s.run()
	s.close()
	err = statefile.WriteBy(s.room, filepath.Join(dir, ExitFile), exit)
	// The first process's end has taken its pid namespace with it. What a
	// runtime without one left is killed here.
	if err := s.procs.Kill(); err != nil {
		logger.Printf("kill what is left: %v", err)
	}
	if isFull(err) && exit.Error == "" {
		err = s.awaitRoom(exit, err)
	}
	if err != nil {
		logger.Printf("%v", err)
		return 1
	}
	return 0
}

// shareQueues leaves the host some room for queued signals, timers and messages. A
// task's user namespace counts what it has against root, up to the limit that
// whoever made the namespace had.
func shareQueues() {
	for _, which := range []int{unix.RLIMIT_SIGPENDING, unix.RLIMIT_MSGQUEUE} {
		var l unix.Rlimit
		if err := unix.Getrlimit(which, &l); err == nil {
			l.Cur = min(l.Cur, l.Max/2)
			_ = unix.Setrlimit(which, &l)
		}
	}
}

// shim is the state of one run.
type shim struct {
	dir      string
	log      *log.Logger
	spec     *Spec
	runtime  *oci.Runc
	procs    processGroup
	group    *cgroup.Group  // nil: the task is a plain process
	files    []*os.File     // stdio: what is kept open while the task runs
	logs     *tasklogs.Logs // nil until stdio is set up
	terminal func()         // ends the copying of its terminal; nil: it has none
	room     *os.File       // exit.json's, see reserve
	marked   chan error     // of saying who we are, beside the runtime's work
	began    atomic.Bool    // the command runs
}

// open reads the spec and says who we are.
func open(dir string, logger *log.Logger) (*shim, error) {
	self, err := identify(os.Getpid())
	if err != nil {
		return nil, err
	}
	room, err := reserve(dir)
	if err != nil {
		return nil, err
	}
	marked := make(chan error, 1)
	go func() { marked <- statefile.Put(filepath.Join(dir, ProcessFile), self) }()
	spec, err := statefile.Read[Spec](filepath.Join(dir, SpecFile))
	if err != nil {
		return nil, err
	}
	procs, group, err := groupOf(dir, spec)
	if err != nil {
		return nil, err
	}
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return nil, fmt.Errorf("become subreaper: %w", err)
	}
	// Better a task than its shim; only a privileged shim may ask for that.
	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("-900"), 0)
	return &shim{dir: dir, log: logger, spec: spec, procs: procs, group: group, runtime: oci.NewRunc(spec.Runtime, spec.RuntimeRoot), room: room, marked: marked}, nil
}

func (s *shim) close() {
	if s.terminal != nil {
		s.terminal()
	}
	if s.logs != nil {
		s.logs.Close()
	}
	closeAll(s.files)
}

func closeAll(files []*os.File) {
	for _, f := range files {
		_ = f.Close()
	}
}

// run runs the task. What keeps it from running is in the Exit's Error.
func (s *shim) run() *Exit {
	if s.spec.Plain != nil {
		exit, err := s.runPlain()
		if err != nil {
			s.log.Printf("run: %v", err)
			return &Exit{Error: err.Error()}
		}
		return exit
	}
	pid, err := s.create()
	if err != nil {
		s.log.Printf("create: %v", err)
		s.undo()
		return &Exit{Error: err.Error()}
	}
	s.log.Printf("container %s is created, its first process is %d", s.spec.ContainerID, pid)
	exit, err := s.execute(pid)
	if err != nil {
		s.log.Printf("run: %v", err)
		s.undo()
		return &Exit{Error: err.Error()}
	}
	return exit
}

// undo removes what a failed start left behind.
func (s *shim) undo() {
	ctx, cancel := context.WithTimeout(context.Background(), cleanupTimeout)
	defer cancel()
	if err := errors.Join(s.group.Kill(), s.runtime.Delete(ctx, s.spec.ContainerID, true), s.group.Remove(ctx)); err != nil {
		s.log.Printf("undo: %v", err)
	}
}

// create has the runtime create the container and returns its first process,
// which waits for the start.
func (s *shim) create() (pid int, err error) {
	// gVisor sets no limits on a cgroup that is there before it.
	late := s.runtime.OwnKernel()
	if !late {
		if err := s.group.Create(); err != nil {
			return 0, err
		}
	}
	opt := oci.CreateOptions{
		ID: s.spec.ContainerID, Bundle: s.spec.Bundle,
		PidFile: filepath.Join(s.dir, pidFile), LogFile: filepath.Join(s.dir, runtimeLogFile),
	}
	user, err := oci.UserOnHost(s.spec.Bundle)
	if err != nil {
		return 0, err
	}
	created, err := s.stdio(&opt, user)
	defer closeAll(created)
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), createTimeout)
	defer cancel()
	if err := s.runtime.Create(ctx, opt); err != nil {
		return 0, err
	}
	if pid, err = oci.ReadPid(opt.PidFile); err != nil {
		return 0, err
	}
	if late {
		// It has made processes by now, from which come those that run the command.
		if err := errors.Join(s.group.Create(), s.group.Gather()); err != nil {
			return 0, err
		}
	}
	if err := cgroup.Add(s.spec.CgroupCPU, pid); err != nil {
		return 0, err
	}
	return pid, nil
}

// execute starts the created container and waits for its first process.
func (s *shim) execute(pid int) (*Exit, error) {
	id, err := identify(pid)
	if err != nil {
		return nil, err
	}
	if s.spec.AwaitPermit {
		_ = statefile.Put(filepath.Join(s.dir, CreatedFile), &id) // only tasks with private names need it, and fail without
	}
	watcher, err := procevent.Watch(pid, procevent.Options{Cgroup: s.spec.CgroupCPU})
	if err != nil {
		return nil, err
	}
	defer watcher.Close()
	if err := watcher.Missing(); err != nil {
		s.log.Printf("stamps: %v", err)
	}
	cpu, err := cgroup.OpenCPU(s.spec.CgroupCPU)
	if err != nil {
		return nil, err
	}
	defer cpu.Close()
	settle(pid)
	base, err := cpu.Read()
	if err != nil {
		return nil, err
	}
	if err := errors.Join(<-s.marked, s.awaitPermit(pid)); err != nil {
		return nil, err
	}
	if s.spec.Fenced {
		term, err := OpenTerm(s.dir)
		if err != nil {
			return nil, err
		}
		s.enforceTerm(term, -1) // it may be over by now, and then the command must not begin
		go s.fence(term)
	}
	mounts := openMounts(pid)
	stamp, err := s.start(pid)
	if err == nil && stamp.MonoNs == 0 {
		stamp, err = watcher.Exec(execTimeout)
	} else if err != nil {
		return nil, err
	}
	switch {
	case errors.Is(err, procevent.ErrDied):
		if err := s.whyDied(pid); !errors.Is(err, errNotExecuted) {
			return nil, err
		}
		return nil, diagnoseExec(s.spec.Bundle, mounts)
	case err != nil:
		s.log.Printf("exec's stamp: %v", err)
		stamp = procevent.Stamp{MonoNs: machine.Mono(), Source: procevent.SourceClock}
	}
	s.began.Store(true)
	_ = mounts.Close() // they end with the task; that there are none is an error
	started := &Started{
		Pid: pid, StartTime: id.StartTime, BootID: id.BootID,
		ExecMonoNs: stamp.MonoNs, ExecWallNs: wallOf(stamp.MonoNs), ExecStamped: stamp.Kernel(),
		CPUBaseUsec: base.UsageUsec,
	}
	if fd := watcher.ExitWordFD(); fd >= 0 {
		started.ExitWordFD = &fd
	}
	if err := statefile.Put(filepath.Join(s.dir, StartedFile), started); err != nil {
		// Nobody would know of the task: it must not run.
		return nil, errors.Join(err, s.group.Kill())
	}
	go func() {
		if err := statefile.Sync(s.dir, SpecFile, ProcessFile, StartedFile); err != nil {
			s.log.Printf("%v", err)
		}
	}()

	status, rusage, err := reap(pid)
	if err != nil {
		return nil, errors.Join(err, s.group.Kill())
	}
	end := watcher.Exit()
	exit := exitOf(status, &rusage, end.MonoNs)
	exit.ExitStamped = end.Kernel()
	if use, err := cpu.Read(); err != nil {
		s.log.Printf("final CPU reading: %v", err)
	} else {
		exit.CPUUsec = &use.UsageUsec
	}
	// A task with another exit code has survived the kill. hostd tells its customer of that kill in a notice.
	if n := s.group.OOMKills(); n != nil && *n > 0 && exit.Code == 128+int(unix.SIGKILL) {
		exit.OOMKilled = true
	}
	s.log.Printf("the task ended with code %d signal %d; stamps by %s and %s; its first process used %v CPU by rusage",
		exit.Code, exit.Signal, stamp.Source, end.Source, time.Duration(rusage.Utime.Nano()+rusage.Stime.Nano()))
	return exit, nil
}

// exitOf describes the end of a task's first process.
func exitOf(status unix.WaitStatus, rusage *unix.Rusage, monoNs int64) *Exit {
	exit := &Exit{ExitMonoNs: monoNs, ExitWallNs: wallOf(monoNs), MaxRSSKiB: rusage.Maxrss}
	if status.Signaled() {
		exit.Signal = int(status.Signal())
		exit.Code = 128 + exit.Signal
	} else {
		exit.Code = status.ExitStatus()
	}
	return exit
}

// Bounds of settle.
const (
	settleEvery = 200 * time.Microsecond
	settleMax   = 50 * time.Millisecond
)

// settle waits until the first process has come to the point where it waits for
// the start, since what it uses until then is the runtime's and not the task's.
// Nothing tells when it sleeps there: it is looked at. In vain, at worst the
// task is billed for a fraction of a ms of the runtime's.
func settle(pid int) {
	tick := time.NewTicker(settleEvery)
	defer tick.Stop()
	for deadline := time.Now().Add(settleMax); time.Now().Before(deadline) && !asleep(pid); {
		<-tick.C
	}
}

// asleep reports whether every thread of a process sleeps.
func asleep(pid int) bool {
	dir := filepath.Join(strconv.Itoa(pid), "task")
	tasks, err := os.ReadDir(filepath.Join("/proc", dir))
	if err != nil {
		return true // gone: nothing to wait for
	}
	for _, t := range tasks {
		if st, err := readStat(filepath.Join(dir, t.Name())); err == nil && st.state != 'S' {
			return false
		}
	}
	return true
}

// start lets the first process execute the command. A runtime with a kernel of
// its own (gVisor) has no exec.fifo, and its first process is that kernel, which
// executes nothing more: the command runs by the time that the runtime's start
// has returned, which is the stamp then.
func (s *shim) start(pid int) (procevent.Stamp, error) {
	err := s.runtime.OpenExecFIFO(s.spec.ContainerID, pid)
	if !errors.Is(err, oci.ErrNoExecFIFO) {
		return procevent.Stamp{}, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), createTimeout)
	defer cancel()
	if err := s.runtime.Start(ctx, s.spec.ContainerID); err != nil {
		return procevent.Stamp{}, err
	}
	return procevent.Stamp{MonoNs: machine.Mono(), Source: procevent.SourceClock}, nil
}

// errNotExecuted is why a task ends whose first process gave up by itself.
var errNotExecuted = errors.New("the task's first process ended before it executed the command")

// whyDied says why the first process died before it executed the command.
func (s *shim) whyDied(pid int) error {
	status, _, err := reap(pid)
	if err != nil {
		return err
	}
	if status.Signaled() {
		return fmt.Errorf("the task was killed by signal %d before its command ran", int(status.Signal()))
	}
	return errNotExecuted
}

// reap waits for the first process, and for every other orphan that comes to us
// meanwhile.
func reap(pid int) (unix.WaitStatus, unix.Rusage, error) {
	for {
		var status unix.WaitStatus
		var rusage unix.Rusage
		got, err := unix.Wait4(-1, &status, 0, &rusage)
		switch {
		case errors.Is(err, unix.EINTR):
		case err != nil:
			return 0, rusage, fmt.Errorf("wait for the task's first process %d: %w", pid, err)
		case got == pid:
			return status, rusage, nil
		}
	}
}

// wallOf is the Unix time, as the clock stands now, of a monotonic stamp.
func wallOf(monoNs int64) int64 { return time.Now().UnixNano() - (machine.Mono() - monoNs) }
