// Package nomadguard runs a host's Nomad client, which acts as root on paths and sizes that customers control.
// It works the same with any version of Nomad:
//
//   - mount.go: the kernel follows no link in the allocations' directory.
//   - watch.go: the client and its downloads are killed when they pass their limits.
//   - blame.go: the job that can have caused that fails before the client starts again.
//   - repair.go: the other jobs go on as if the client hadn't ended.
package nomadguard

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/internal/confinement"
)

// Config describes the client and its host.
type Config struct {
	Command     []string // Nomad's program, "agent" and its flags
	HostDataDir string   // hostd's; "": unknown
	DiskMax     int64    // bytes that an allocation may hold while it downloads artifacts
	KeepLinks   bool     // tasks are plain processes, which have no mounts of their own in which links would work
}

// Run starts the client, passes signals on to it, and returns when it has ended for another reason than an overload.
// It returns nil if a signal asked for that. The client starts even if it can't be protected, since it has running
// tasks; hostd then takes no new ones.
func Run(ctx context.Context, cfg Config, log *slog.Logger) error {
	// The client makes tasks' directories, templates and artifacts, which a task's user must be able to read.
	unix.Umask(0o022)
	dirs, err := findDirs(cfg.Command[2:])
	if err != nil {
		return fmt.Errorf("read the Nomad client's configuration: %w", err)
	}
	if cfg.HostDataDir != "" && AllocDir(cfg.HostDataDir) != dirs.alloc { // this client's first start under the guard
		if err := checkNoOtherDrivers(dirs); err != nil {
			return err
		}
	}
	if !cfg.KeepLinks {
		if err := protect(dirs.alloc); err != nil {
			log.Error("the allocations' directory can't be protected", "error", err)
		}
	}
	if cfg.HostDataDir != "" {
		note, err := holdNote(cfg.HostDataDir, dirs.alloc)
		if err != nil {
			log.Error("hostd can't be told that the Nomad client is guarded", "error", err)
		} else {
			defer func() { _ = note.Close() }()
		}
	}
	if err := failLeavingPaths(dirs, log); err != nil {
		log.Error("the allocations' names and paths can't be checked", "error", err)
	}
	// The parent-death signal comes when the starting thread ends, so keep that thread.
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	signals := make(chan os.Signal, 4)
	signal.Notify(signals, unix.SIGINT, unix.SIGTERM, unix.SIGHUP)
	defer signal.Stop(signals)
	if ctx.Err() != nil { // a signal came before
		return nil
	}
	settings, err := memoryFile(confinement.ClientConfig)
	if err != nil {
		return fmt.Errorf("write the Nomad client's settings: %w", err)
	}
	defer func() { _ = unix.Close(settings) }() // the client reads the file again at SIGHUP
	// Joule's settings come last, so that they override the supplier's.
	cfg.Command = slices.Concat(cfg.Command, []string{"-config", fmt.Sprintf("/proc/%d/fd/%d", os.Getpid(), settings)})
	return supervise(ctx, cfg, dirs, signals, log)
}

// restartPause keeps a client that fails again and again from taking a core.
const restartPause = 2 * time.Second

// supervise runs the client, and starts it again after each overload.
func supervise(ctx context.Context, cfg Config, d dirs, signals <-chan os.Signal, log *slog.Logger) error {
	for {
		if err := repairState(d, nomadNetnsDir); err != nil {
			log.Error("the client's state can't be repaired, so tasks may fail or run again", "error", err)
		}
		client, err := start(cfg.Command)
		if err != nil {
			return err
		}
		started := time.Now()
		end := await(client, &watcher{client: client.Process, allocDir: d.alloc, diskMax: cfg.DiskMax, log: log}, signals)
		if end.overload != nil {
			log.Error("the Nomad client was overloaded", "cause", end.overload.cause)
			if err := blame(d, end.overload, started, log); err != nil {
				log.Error("the job that overloaded the Nomad client can't be found", "error", err)
			}
		}
		if end.asked {
			return nil
		}
		if end.overload == nil {
			return fmt.Errorf("the Nomad client has ended: %v", client.ProcessState)
		}
		if !machine.Sleep(ctx, restartPause) {
			return nil
		}
	}
}

func start(command []string) (*exec.Cmd, error) {
	client := exec.Command(command[0], command[1:]...)
	client.Stdout, client.Stderr = os.Stdout, os.Stderr
	// Garbage alone must not bring the client to its memory limit. Two cores are enough for its own work.
	client.Env = append(os.Environ(), fmt.Sprintf("GOMEMLIMIT=%d", memoryMax/2), "GOMAXPROCS=2")
	client.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: unix.SIGKILL}
	if err := client.Start(); err != nil {
		return nil, fmt.Errorf("start the Nomad client: %w", err)
	}
	return client, nil
}

// memoryFile returns the descriptor of a file that needs no disk.
func memoryFile(content string) (int, error) {
	fd, err := unix.MemfdCreate("confinement.hcl", unix.MFD_CLOEXEC)
	if err != nil {
		return -1, err
	}
	_, err = unix.Write(fd, []byte(content))
	return fd, err
}

// ending says why the client has ended.
type ending struct {
	asked    bool      // by a signal to the guard
	overload *overload // nil: no job can have caused the end
}

// await watches the client until it has ended.
func await(client *exec.Cmd, w *watcher, signals <-chan os.Signal) (end ending) {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		defer cancel()
		_ = client.Wait() // the result is in ProcessState
	}()
	overloaded := make(chan *overload, 1)
	go func() { overloaded <- w.watchClient(ctx) }()
	go w.watchHelpers(ctx)
	for ctx.Err() == nil {
		select {
		case <-ctx.Done():
		case sig := <-signals:
			end.asked = end.asked || sig != unix.SIGHUP
			_ = client.Process.Signal(sig) // it may have ended
		}
	}
	end.overload = <-overloaded
	if end.overload == nil && !end.asked {
		end.overload = describeCrash(client.ProcessState)
	}
	return end
}

// goCrashed is the exit code of a Go program that has run out of memory, stack or threads, or has panicked.
const goCrashed = 2

// describeCrash returns nil for an end that no job can have caused.
func describeCrash(state *os.ProcessState) *overload {
	status, _ := state.Sys().(syscall.WaitStatus)
	usage, _ := state.SysUsage().(*syscall.Rusage)
	switch {
	case state.ExitCode() == goCrashed:
		return &overload{cause: "crashed"}
	case status.Signaled() && status.Signal() == unix.SIGKILL && usage.Maxrss<<10 > memoryMax/4:
		return &overload{cause: "ran out of memory"} // the kernel's limit is lower than ours on a small machine
	}
	return nil
}
