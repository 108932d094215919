package batchinit

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/dirstream"
)

// killGrace is the time from SIGTERM to SIGKILL at the time limit.
const killGrace = 10 * time.Second

// Main is the init's program, and returns its exit code. run runs a command to its end and passes
// signals on to it. In a task without ConfigVariable, the init only calls run.
func Main(args []string, run func(args []string) int) (exit int) {
	var err error
	switch config := os.Getenv(ConfigVariable); {
	case len(args) > 2 && args[0] == workerFlag:
		exit, err = 1, runWorker(args[1], args[2:])
	case len(args) > 2 && args[0] == oomScoreFlag:
		score, _ := strconv.Atoi(args[1])
		_ = execWithOOMScore(score, args[2:]) // run meets the same error, and reports it as a shell would
		return run(args[2:])
	case len(args) > 1 && args[0] == Flag:
		if err = serve(args[1], strings.Join(args[2:], " ")); err != nil {
			exit = 1
		}
		if errors.As(err, new(dirstream.DamageError)) {
			exit = ExitDamaged
		}
	case config == "":
		return run(args)
	default:
		exit, err = supervise(config, args, run)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "joule-init:", err)
	}
	return exit
}

func supervise(config string, args []string, run func([]string) int) (exit int, err error) {
	var c Config
	if err := errors.Join(json.Unmarshal([]byte(config), &c), os.Unsetenv(ConfigVariable)); err != nil {
		return ExitAbandoned, fmt.Errorf("%s: %w", ConfigVariable, err)
	}
	if c.WorkerPort != 0 { // in a child, since run reaps all of the init's children
		args = append([]string{Program, workerFlag, fmt.Sprint(c.WorkerPort)}, args...)
	} else if len(args) > 0 {
		args = withOOMScore(runOOMScore(), args)
	}
	if c.WorkerPort != 0 && !c.UsesBuckets() {
		return run(args), nil
	}
	endStdin := func() {}
	if c.Stdin {
		if endStdin, err = replaceStdin(); err != nil {
			return ExitAbandoned, fmt.Errorf("make standard input: %w", err)
		}
	}
	_ = os.Remove(endedPath())   // only a restarted task has one
	_ = os.Remove(startedPath()) // likewise
	control, err := listen(pipeDir()+controlPipe, endStdin)
	if err != nil {
		return ExitAbandoned, err
	}
	if c.UsesBuckets() && !control.awaitHost(control.loaded) {
		return ExitIncomplete, errors.New("the command was not started, because the transfer from the bucket failed")
	}
	if err := taskFiles().awaitStart(c, control); err != nil {
		return ExitAbandoned, err
	}
	if c.StopIdle > 0 {
		if err := os.WriteFile(startedPath(), nil, 0o644); err != nil {
			fmt.Fprintln(os.Stderr, "joule-init: --stop-idle won't stop this run:", err)
		}
	}
	exit, err = runWithin(c.TimeLimit, func() int { return runCommand(c, args, run) })
	if !c.AwaitRelease && !c.StoresInBucket() {
		return exit, err
	}
	killOthers() // leftover children would go on changing the results
	freeSharedMemory()
	if werr := markEnded(exit); werr != nil {
		return ExitIncomplete, errors.Join(err, werr)
	}
	if c.AwaitRelease { // first, because hostd's last checkpoint may wait for it
		err = errors.Join(err, taskFiles().awaitRelease(control))
	}
	if c.StoresInBucket() && !taskFiles().awaitStored(c, control) {
		err = errors.Join(err, control.notStoredError(exit))
		exit = ExitIncomplete
	}
	return exit, err
}

// notStoredError is the log's last line for a task without results. Even a resumable task ends with ExitIncomplete,
// because that code lets its successor start.
func (l *listener) notStoredError(exit int) error {
	if len(l.resumable) > 0 {
		return errors.New("the task was stopped, and all its files are saved with the checkpoint")
	}
	return fmt.Errorf("the command ended with exit code %d, but its files in the bucket are incomplete", exit)
}

// runCommand runs the command, with a guard if the task has a checkpoint.
func runCommand(c Config, args []string, run func([]string) int) int {
	runWithReserve := func() int {
		if c.AwaitRelease || c.StoresInBucket() {
			release := reserveMemory()
			defer release()
		}
		return run(args)
	}
	files := taskFiles()
	if c.Mounts().AnySaved() {
		ended := make(chan struct{})
		defer close(ended)
		go files.watchPauses(ended)
	}
	if _, err := os.Stat(files.TaskDir + CheckpointDir); err != nil {
		return runWithReserve()
	}
	return files.guarded(runWithReserve)
}

func startedPath() string { return filepath.Join(os.Getenv("NOMAD_TASK_DIR"), StartedFile) }

func endedPath() string { return filepath.Join(os.Getenv("NOMAD_TASK_DIR"), EndedFile) }

// markEnded makes EndedFile appear with its content.
func markEnded(exit int) error {
	temp := endedPath() + ".new"
	if err := os.WriteFile(temp, []byte(strconv.Itoa(exit)), 0o644); err != nil {
		return err
	}
	return os.Rename(temp, endedPath())
}

// replaceStdin makes stdinPipe the standard input that the command inherits. The init keeps a
// writer open until end is called, so that a broken connection never looks like the input's end.
func replaceStdin() (end func(), err error) {
	writer, err := openPipe(pipeDir()+stdinPipe, os.O_RDWR)
	if err != nil {
		return nil, err
	}
	reader, err := unix.Open(pipeDir()+stdinPipe, unix.O_RDONLY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, err
	}
	// Opening a named pipe blocks once its writers are gone, so a command that opens /dev/stdin
	// late would hang. The command gets an anonymous pipe instead.
	theirs, ours, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	go func() {
		_, _ = ours.ReadFrom(os.NewFile(uintptr(reader), stdinPipe)) // can't fail: the init holds all ends
		_ = ours.Close()
	}()
	return func() { _ = writer.Close() }, errors.Join(unix.Dup3(int(theirs.Fd()), 0, 0), theirs.Close())
}

func runWithin(limit time.Duration, run func() int) (int, error) {
	if limit <= 0 {
		return run(), nil
	}
	term := time.AfterFunc(limit, func() { _ = unix.Kill(os.Getpid(), unix.SIGTERM) }) // run passes it on
	defer time.AfterFunc(limit+killGrace, killOthers).Stop()
	if exit := run(); term.Stop() {
		return exit, nil
	}
	return ExitTimeLimit, fmt.Errorf("the command was stopped at its time limit of %v", limit)
}

// killOthers kills the task's other processes. Only a container's first process may do so:
// anywhere else the signal would reach processes outside the task.
func killOthers() {
	if os.Getpid() == 1 {
		_ = unix.Kill(-1, unix.SIGKILL) // there may be none
	}
}
