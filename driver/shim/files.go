package shim

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"github.com/joulecloud/joule/driver/machine"
)

// lookAgain is when to look again for a file that isn't there after so long. That
// is a task's start or permit, which takes milliseconds as a rule, and is seen a
// 64th of that late at most. Inotify would tell at once, but its instances are
// counted by user, and those of all tasks against the root that made their user
// namespaces: one task could leave us none. Closing one takes the kernel 15 ms, too.
func lookAgain(waited time.Duration) time.Duration {
	return min(max(waited/64, time.Millisecond), 100*time.Millisecond)
}

// stat is what /proc says of a process or thread.
type stat struct {
	state     byte   // 'R', 'S', ...
	flags     uint64 // PF_*
	startTime uint64 // clock ticks since boot

	parent, session, threads int
	ownTicks                 uint64 // CPU time
	reapedTicks              uint64 // CPU time of the children that it has waited for
}

const pfExiting = 0x4 // PF_EXITING: it is in do_exit

// readStat reads /proc/<path>/stat.
func readStat(path string) (stat, error) {
	b, err := os.ReadFile(filepath.Join("/proc", path, "stat"))
	if err != nil {
		return stat{}, err
	}
	return parseStat(b)
}

func parseStat(b []byte) (stat, error) {
	// The name, in parentheses, may hold anything; field 3 follows it.
	name := bytes.LastIndexByte(b, ')')
	rest := b[name+1:]
	var f [20][]byte // this is read for every sample: nothing is allocated
	for n := range f {
		rest = bytes.TrimLeft(rest, " ")
		end := bytes.IndexByte(rest, ' ')
		if name < 0 || end < 0 {
			return stat{}, errors.New("parse /proc/pid/stat: too few fields")
		}
		f[n], rest = rest[:end], rest[end:]
	}
	flags, err1 := strconv.ParseUint(string(f[6]), 10, 64)
	start, err2 := strconv.ParseUint(string(f[19]), 10, 64)
	if err1 != nil || err2 != nil {
		return stat{}, fmt.Errorf("parse /proc/pid/stat: %w", errors.Join(err1, err2))
	}
	number := func(i int) uint64 {
		n, _ := strconv.ParseUint(string(f[i]), 10, 64) // a dying process has -1 in some fields
		return n
	}
	return stat{
		state: f[0][0], flags: flags, startTime: start,
		parent: int(number(1)), session: int(number(3)), threads: int(number(17)),
		ownTicks: number(11) + number(12), reapedTicks: number(13) + number(14),
	}, nil
}

// identify returns the identity of process pid.
func identify(pid int) (Process, error) {
	st, err := readStat(strconv.Itoa(pid))
	if err != nil {
		return Process{}, fmt.Errorf("identify process %d: %w", pid, err)
	}
	boot, _, err := machine.BootID()
	if err != nil {
		return Process{}, err
	}
	return Process{Pid: pid, StartTime: st.startTime, BootID: boot}, nil
}
