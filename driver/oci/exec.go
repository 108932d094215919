package oci

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/opencontainers/runtime-spec/specs-go"
	"golang.org/x/sys/unix"
)

// ExecOptions are those of a command run beside a task's own, as the same user
// and with the same environment.
type ExecOptions struct {
	Args   []string
	TTY    bool   // its process is given a terminal
	Bundle string // the container's
	// Dir is an empty directory, kept until the command has ended, for what the
	// runtime leaves for KillExec.
	Dir string
}

const (
	execPidFile = "pid" // in ExecOptions.Dir
	// execProcessFile is the first of a process's ExtraFiles by its path.
	execProcessFile = "/proc/self/fd/3"
)

// ownKernel says whether the runtime at path is gVisor's.
func ownKernel(path string) bool { return filepath.Base(path) == "runsc" }

// OwnKernel implements Runtime.
func (r *Runc) OwnKernel() bool { return ownKernel(r.path) }

// ExecCommand implements Runtime.
func (r *Runc) ExecCommand(id string, opt ExecOptions) (*Exec, error) {
	pidFile := filepath.Join(opt.Dir, execPidFile)
	cmd := &Exec{Cmd: exec.Command(r.path, "--root", r.root, "exec")}
	cmd.Stdin = strings.NewReader("") // nil would be the host's /dev/null: see nullStreams
	switch {
	case r.OwnKernel():
		// The pid in the container: the other file has that of the runtime's own
		// process. A terminal is that process's.
		cmd.Args = append(cmd.Args, "--internal-pid-file", pidFile)
	case filepath.Base(r.path) == "crun":
		// It would run what it isn't told all about as root, and let it gain privileges.
		process, err := processFile(opt)
		if err != nil {
			return nil, fmt.Errorf("run a command in a container: %w", err)
		}
		cmd.ExtraFiles = []*os.File{process}
		cmd.Args = append(cmd.Args, "--pid-file", pidFile, "--process", execProcessFile, id)
		return cmd, nil
	default:
		root, network, err := r.rootWithoutNetwork(id, opt.Dir)
		if err != nil {
			return nil, fmt.Errorf("run a command in a container: %w", err)
		}
		if network != "" {
			cmd.network, cmd.Args[2] = network, root
		}
		cmd.Args = append(cmd.Args, "--pid-file", pidFile)
		if opt.TTY {
			cmd.Args = append(cmd.Args, "--tty")
		}
	}
	for _, v := range opt.addedEnv() {
		cmd.Args = append(cmd.Args, "--env", v)
	}
	cmd.Args = append(append(cmd.Args, id), opt.Args...)
	return cmd, nil
}

// addedEnv gives a command with a terminal TERM, unless the task has it. Nomad doesn't pass
// the user's on, and editors and pagers need one.
func (opt ExecOptions) addedEnv() []string {
	if !opt.TTY {
		return nil
	}
	spec, err := configOf[specs.Spec](opt.Bundle)
	if err != nil || spec.Process == nil || slices.ContainsFunc(spec.Process.Env, func(v string) bool { return strings.HasPrefix(v, "TERM=") }) {
		return nil
	}
	return []string{"TERM=xterm"}
}

// processFile is a file of what a command's process is: the task's own, but for
// its arguments and its terminal. The environment may hold secrets: the file is in
// memory and has no name, so that nothing of it is left, whoever is killed.
func processFile(opt ExecOptions) (*os.File, error) {
	spec, err := configOf[specs.Spec](opt.Bundle)
	if err != nil {
		return nil, err
	}
	if spec.Process == nil {
		return nil, fmt.Errorf("%s has no process", configFile)
	}
	spec.Process.Args, spec.Process.Terminal = opt.Args, opt.TTY
	spec.Process.Env = append(spec.Process.Env, opt.addedEnv()...)
	b, err := json.Marshal(spec.Process)
	if err != nil {
		return nil, err
	}
	fd, err := unix.MemfdCreate("process.json", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, fmt.Errorf("make a file in memory: %w", err)
	}
	f := os.NewFile(uintptr(fd), "process.json")
	if _, err := f.Write(b); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// HasExecuted implements Runtime.
func (r *Runc) HasExecuted(dir string) bool {
	_, err := ReadPid(filepath.Join(dir, execPidFile))
	return err == nil
}

// KillExec implements Runtime.
func (r *Runc) KillExec(ctx context.Context, id, dir string, by int) error {
	pid, err := ReadPid(filepath.Join(dir, execPidFile))
	if err != nil {
		return fmt.Errorf("kill command in container: %w", err)
	}
	if r.OwnKernel() {
		if _, err := r.run(ctx, "kill", "--pid", strconv.Itoa(pid), id, "KILL"); err != nil {
			return fmt.Errorf("kill command in container: %w", err)
		}
		return nil
	}
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return fmt.Errorf("kill command in container: %w", err)
	}
	defer unix.Close(pidfd)
	// The pid is only believed while it is the runtime's child: it may have been
	// given away since.
	if pid != by && parentOf(pid) != by {
		return errors.New("kill command in container: it has ended")
	}
	if err := unix.PidfdSendSignal(pidfd, unix.SIGKILL, nil, 0); err != nil {
		return fmt.Errorf("kill command in container: %w", err)
	}
	return nil
}

// parentOf reads the parent from /proc/<pid>/stat; 0 where it can't.
func parentOf(pid int) int {
	b, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return 0
	}
	f := bytes.Fields(b[bytes.LastIndexByte(b, ')')+1:]) // the name before it may hold anything
	if len(f) < 2 {
		return 0
	}
	ppid, _ := strconv.Atoi(string(f[1]))
	return ppid
}
