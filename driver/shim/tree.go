package shim

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/joulecloud/joule/driver/machine"
	"github.com/joulecloud/joule/driver/statefile"
)

const (
	// frozenFile exists in the directory of a plain task while the task is frozen.
	frozenFile = "frozen"
	// treeEvery is the polling interval while processes stop or die.
	treeEvery = time.Millisecond
	// usecPerTick is the unit of CPU time in /proc, which is the same on every Linux.
	usecPerTick = 10_000
)

// processTree finds a plain task's processes in /proc, and freezes them by signals.
//
// The shim is a subreaper, so every process of the task descends from it. If the shim is
// killed, the processes that have stayed in the task's session are still found.
type processTree struct{ dir string }

// treeScan is one reading of a processTree.
type treeScan struct {
	members map[int]stat // by pid; zombies included
	shim    stat         // the zero value if the shim is gone
}

func (t processTree) scan() (treeScan, error) {
	found := treeScan{members: map[int]stat{}}
	shim, err := statefile.Read[Process](filepath.Join(t.dir, ProcessFile))
	if errors.Is(err, os.ErrNotExist) {
		return found, nil
	}
	if err != nil {
		return found, err
	}
	boot, _, err := machine.BootID()
	// Pids are reused, so the shim is known by its boot and its start time. Otherwise the signals could reach an unrelated
	// process and its children.
	if err != nil || boot != shim.BootID {
		return found, err
	}
	all, err := allProcesses()
	if err != nil {
		return found, err
	}
	children := map[int][]int{}
	for pid, st := range all {
		children[st.parent] = append(children[st.parent], pid)
	}
	queue := t.sessionMembers(all)
	if all[shim.Pid].startTime == shim.StartTime {
		found.shim = all[shim.Pid]
		queue = append(queue, children[shim.Pid]...)
	}
	for i := 0; i < len(queue); i++ {
		pid := queue[i]
		if _, seen := found.members[pid]; !seen {
			found.members[pid] = all[pid]
			queue = append(queue, children[pid]...)
		}
	}
	return found, nil
}

// sessionMembers returns the processes in the session that the task's first process began.
func (t processTree) sessionMembers(all map[int]stat) []int {
	first, err := statefile.Read[Started](filepath.Join(t.dir, StartedFile))
	if err != nil {
		return nil
	}
	if leader, alive := all[first.Pid]; alive && leader.startTime != first.StartTime {
		return nil // another process has the pid now
	}
	var pids []int
	for pid, st := range all {
		if st.session == first.Pid {
			pids = append(pids, pid)
		}
	}
	return pids
}

// allProcesses reads every process in /proc, by pid.
func allProcesses() (map[int]stat, error) {
	entries, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	all := map[int]stat{}
	for _, entry := range entries {
		pid, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}
		if st, err := readStat(entry.Name()); err == nil { // it may have ended
			all[pid] = st
		}
	}
	return all, nil
}

// cpuUsec returns the CPU time of the task's live processes and of those that have ended.
func (t processTree) cpuUsec() (uint64, error) {
	found, err := t.scan()
	ticks := found.shim.reapedTicks
	for _, st := range found.members {
		ticks += st.ownTicks + st.reapedTicks
	}
	return ticks * usecPerTick, err
}

// signal sends sig to every process for which needs returns true, and counts those to wait for.
func (t processTree) signal(sig unix.Signal, needs func(stat) bool) (int, error) {
	found, err := t.scan()
	sent := 0
	for pid, st := range found.members {
		if !needs(st) || unix.Kill(pid, sig) != nil {
			continue
		}
		isHeld := sig == unix.SIGSTOP && found.awaitsStoppedChild(pid) && stopThreads(pid)
		if !isHeld {
			sent++
		}
	}
	return sent, err
}

// stopThreads is for a process whose main thread can't take a signal. It reports whether no thread was running.
func stopThreads(pid int) (areStopped bool) {
	areStopped = true
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", pid)) // it may have ended
	for _, thread := range threads {
		st, err := readStat(fmt.Sprintf("%d/task/%s", pid, thread.Name()))
		if err != nil || !isUnstopped(st) {
			continue
		}
		tid, _ := strconv.Atoi(thread.Name()) // it is a number
		_ = unix.Tgkill(pid, tid, unix.SIGSTOP)
		areStopped = areStopped && st.state == 'D'
	}
	return areStopped
}

// awaitsStoppedChild recognises a parent in vfork. It sleeps until its child starts a program, and can't stop before that.
func (s treeScan) awaitsStoppedChild(pid int) bool {
	if s.members[pid].state != 'D' {
		return false
	}
	for _, child := range s.members {
		if child.parent == pid && child.state == 'T' {
			return true
		}
	}
	return false
}

// signalUntilDone repeats signal until no process needs it, since a task may fork meanwhile.
func (t processTree) signalUntilDone(ctx context.Context, sig unix.Signal, needs func(stat) bool) error {
	for {
		sent, err := t.signal(sig, needs)
		if err != nil || sent == 0 {
			return err
		}
		if !machine.Sleep(ctx, treeEvery) {
			return fmt.Errorf("%d processes of the task haven't obeyed %s: %w", sent, unix.SignalName(sig), ctx.Err())
		}
	}
}

// isAlive is also true of a zombie whose other threads still run.
func isAlive(st stat) bool { return st.state != 'Z' && st.state != 'X' || st.threads > 1 }

func isUnstopped(st stat) bool { return st.state != 'T' && st.state != 't' && st.state != 'Z' }

// Freeze implements processGroup.
func (t processTree) Freeze(ctx context.Context) error {
	if err := t.Hold(ctx); err != nil {
		return errors.Join(err, t.Thaw())
	}
	return nil
}

// Hold implements processGroup.
func (t processTree) Hold(ctx context.Context) error {
	// The file is written before the first signal, and Thaw removes it after the last. Otherwise a crash could leave stopped
	// processes in a task that counts as running, and nobody would thaw them.
	if err := os.WriteFile(filepath.Join(t.dir, frozenFile), nil, 0o600); err != nil {
		return fmt.Errorf("freeze the task: %w", err)
	}
	return t.signalUntilDone(ctx, unix.SIGSTOP, isUnstopped)
}

// Thaw implements processGroup.
func (t processTree) Thaw() error {
	if _, err := t.signal(unix.SIGCONT, isAlive); err != nil {
		return fmt.Errorf("thaw the task: %w", err)
	}
	if err := os.Remove(filepath.Join(t.dir, frozenFile)); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("thaw the task: %w", err)
	}
	return nil
}

// Frozen implements processGroup.
func (t processTree) Frozen() (bool, error) {
	_, err := os.Stat(filepath.Join(t.dir, frozenFile))
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// FrozenFor implements processGroup. The kernel doesn't count the time of stopped processes.
func (processTree) FrozenFor() *time.Duration { return nil }

// Events implements processGroup. There are none, so the caller polls.
func (processTree) Events() (*os.File, error) { return nil, nil }

// Kill implements processGroup.
func (t processTree) Kill() error {
	_, err := t.signal(unix.SIGKILL, isAlive)
	return err
}

// WaitEmpty implements processGroup. It kills the processes that were forked during Kill.
func (t processTree) WaitEmpty(ctx context.Context) error {
	return t.signalUntilDone(ctx, unix.SIGKILL, isAlive)
}
