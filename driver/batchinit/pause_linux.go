package batchinit

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// pausedPrefix, and the pausing process's ID, name the file that lists the paused processes.
	pausedPrefix = ".joule-paused-"
	// stopWaitMax is how long a process may take to stop. One that waits for a device may not stop at all.
	stopWaitMax = time.Second
	// stopLookEvery is longer than a tick of the clock for files, so the next write gets another time of modification.
	stopLookEvery = 15 * time.Millisecond
	dyingTime     = 200 * time.Millisecond
)

type process struct{ pid int }

// readStat returns the state and the parent of a process or thread. Its state is 'X' if it is gone.
func readStat(dir string) (state rune, parent int) {
	stat, _ := os.ReadFile(dir + "/stat")
	afterName := stat[bytes.LastIndexByte(stat, ')')+1:]
	if _, err := fmt.Sscanf(string(afterName), " %c %d", &state, &parent); err != nil {
		return 'X', 0
	}
	return state, parent
}

// descendants returns the living processes below one. Requests and SSH sessions aren't below the init.
func descendants(root int) (found []process) {
	if root == 0 {
		return nil
	}
	children := map[int][]process{}
	entries, _ := os.ReadDir("/proc") // without it, none is known
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || pid == os.Getpid() {
			continue
		}
		state, parent := readStat("/proc/" + e.Name()) // of the main thread, which may end first
		if !strings.ContainsRune(endedStates, state) || len(process{pid}.threadsNotIn(endedStates)) > 0 {
			children[parent] = append(children[parent], process{pid})
		}
	}
	found = children[root]
	delete(children, root)
	for i := 0; i < len(found); i++ {
		found = append(found, children[found[i].pid]...)
		delete(children, found[i].pid)
	}
	return found
}

// These are the states of threads that have ended, and of threads that can't write.
const endedStates, haltedStates = "ZX", "TtZX"

// threadsNotIn returns the IDs of the threads that have none of the given states.
func (p process) threadsNotIn(states string) (ids []int) {
	dirs, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*", p.pid)) // the pattern is valid
	for _, dir := range dirs {
		if state, _ := readStat(dir); !strings.ContainsRune(states, state) {
			id, _ := strconv.Atoi(filepath.Base(dir)) // it is a number
			ids = append(ids, id)
		}
	}
	return ids
}

// isRunning reports whether any thread of a process can still write.
func (p process) isRunning() bool { return len(p.threadsNotIn(haltedStates)) > 0 }

// stop signals each thread. The kernel gives a process's signal to one thread, and no thread stops while that one
// waits in vfork or for a disk.
func (p process) stop() {
	for _, id := range p.threadsNotIn(haltedStates) {
		_ = unix.Tgkill(p.pid, id, unix.SIGSTOP) // it may have ended
	}
}

// pause is a time in which the command's processes are stopped.
type pause struct {
	pids      []int
	file      string // lists them, in case this process is killed
	foundNone bool
}

// pause stops the command's processes, as far as they let themselves be stopped.
func (f Files) pause() *pause {
	name := fmt.Sprint(pausedPrefix, os.Getpid())
	p := &pause{file: filepath.Join(f.TaskDir, name)}
	looks := time.NewTicker(stopLookEvery) // only a parent can wait for a process to stop
	defer looks.Stop()
	for began := time.Now(); time.Since(began) < stopWaitMax; <-looks.C {
		all := descendants(f.Init)
		p.foundNone = len(all) == 0
		running := slices.DeleteFunc(all, func(p process) bool { return !p.isRunning() })
		if len(running) == 0 {
			break
		}
		for _, r := range running {
			if !slices.Contains(p.pids, r.pid) {
				p.pids = append(p.pids, r.pid)
			}
		}
		if f.writeJSON(name, p.pids) != nil { // nobody could resume them
			break
		}
		for _, r := range running {
			r.stop()
		}
	}
	return p
}

func (p *pause) resume() {
	for _, pid := range p.pids {
		_ = unix.Kill(pid, unix.SIGCONT) // it may have been killed
	}
	if len(p.pids) > 0 {
		_ = os.Remove(p.file)
	}
}

// resumeCommandFirst gives a command that has a stop signal time to die. Its children then write nothing more.
func (p *pause) resumeCommandFirst(ended <-chan struct{}) {
	if len(p.pids) > 1 {
		_ = unix.Kill(p.pids[0], unix.SIGCONT) // it may have been killed
		select {
		case <-ended:
		case <-time.After(dyingTime):
		}
	}
	p.resume()
}

// resumeAbandoned ends the pauses of requests that were killed.
func (f Files) resumeAbandoned() {
	files, _ := filepath.Glob(filepath.Join(f.TaskDir, pausedPrefix+"*")) // the pattern is valid
	for _, file := range files {
		name := filepath.Base(file)
		p := pause{file: file}
		state, _ := readStat("/proc/" + strings.TrimPrefix(name, pausedPrefix))
		if (state == 'X' || state == 'Z') && f.readJSON(name, &p.pids) {
			p.resume()
		}
	}
}
