package gpukit

import (
	"debug/elf"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const glibc = "glibc "

// thisMachine describes the machine that we run on.
func thisMachine(programs ...string) Machine {
	m := Machine{Arch: runtime.GOARCH, Root: os.Geteuid() == 0, CPUs: runtime.NumCPU(), Libc: libc(), LibcNeeded: libcNeeded(programs)}
	var u unix.Utsname
	if unix.Uname(&u) == nil {
		m.Kernel = unix.ByteSliceToString(u.Release[:])
	}
	return m
}

// libc is the version of the machine's glibc; "": it has none, or does not say.
func libc() string {
	out, err := exec.Command("getconf", "GNU_LIBC_VERSION").Output()
	if err != nil || !strings.HasPrefix(string(out), glibc) {
		return ""
	}
	return strings.TrimSpace(string(out))
}

// libcNeeded returns the oldest glibc that has all symbols which the programs import.
func libcNeeded(programs []string) string {
	newest := ""
	for _, program := range programs {
		f, err := elf.Open(program)
		if err != nil {
			continue // running it will report the error
		}
		symbols, err := f.ImportedSymbols()
		_ = f.Close() // it was only read
		if err != nil {
			continue
		}
		for _, s := range symbols {
			if v, ok := strings.CutPrefix(s.Version, "GLIBC_"); ok && (newest == "" || olderLibc(newest, v)) {
				newest = v
			}
		}
	}
	if newest == "" {
		return ""
	}
	return glibc + newest
}

// olderLibc reports whether glibc version a is older than b. It returns false if either is
// "".
func olderLibc(a, b string) bool {
	x, y := strings.Split(strings.TrimPrefix(a, glibc), "."), strings.Split(strings.TrimPrefix(b, glibc), ".")
	if a == "" || b == "" {
		return false
	}
	for i := range min(len(x), len(y)) {
		m, err1 := strconv.Atoi(x[i])
		n, err2 := strconv.Atoi(y[i])
		if err1 != nil || err2 != nil {
			return false
		}
		if m != n {
			return m < n
		}
	}
	return len(x) < len(y)
}

// children returns the pids of this process's live children that were started as program.
func children(program string) []int {
	files, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil {
		return nil
	}
	var pids []int
	for _, file := range files {
		stat, err := os.ReadFile(file)
		if err != nil {
			continue // it has ended
		}
		// "PID (NAME) STATE PPID ...", and the name can have anything in it.
		fields := strings.Fields(string(stat[strings.LastIndexByte(string(stat), ')')+1:]))
		if len(fields) < 2 || fields[1] != strconv.Itoa(os.Getpid()) {
			continue
		}
		dir := filepath.Dir(file)
		if args, err := os.ReadFile(filepath.Join(dir, "cmdline")); err != nil || !strings.HasPrefix(string(args), program+"\x00") {
			continue
		}
		if pid, err := strconv.Atoi(filepath.Base(dir)); err == nil {
			pids = append(pids, pid)
		}
	}
	return pids
}
