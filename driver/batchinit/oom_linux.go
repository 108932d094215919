package batchinit

import (
	"os"
	"os/exec"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// When a task runs out of memory, the kernel kills its largest process. Among many small processes, that would be
// the init or a map's worker. They may not lower their own oom_score_adj, so commands get a higher one.

const (
	oomScoreFlag = "--oom-score"
	// oomScoreMax makes a process count as larger by the task's whole memory limit.
	oomScoreMax = 1000
	// initMemoryMiB is more than the init uses.
	initMemoryMiB = 16
)

// runOOMScore is just high enough to protect the init, so that the commands of `joule ssh` are still killed first.
func runOOMScore() int {
	limitMiB, _ := strconv.Atoi(os.Getenv("NOMAD_MEMORY_LIMIT")) // an unknown limit counts as a small one
	return oomScoreMax*initMemoryMiB/max(limitMiB, initMemoryMiB) + 1
}

// withOOMScore wraps a command in a call of execWithOOMScore. If its parent set the score after the start,
// the command's first children would miss it.
func withOOMScore(score int, command []string) []string {
	return append([]string{Program, oomScoreFlag, strconv.Itoa(score)}, command...)
}

// execWithOOMScore adds score to this process's oom_score_adj, and replaces the process with the command.
func execWithOOMScore(score int, command []string) error {
	path, err := exec.LookPath(command[0])
	if err != nil {
		return err
	}
	raiseOOMScore(score)
	return unix.Exec(path, command, os.Environ())
}

func raiseOOMScore(score int) {
	const file = "/proc/self/oom_score_adj" // some runtimes lack it
	text, _ := os.ReadFile(file)
	inherited, _ := strconv.Atoi(strings.TrimSpace(string(text)))
	_ = os.WriteFile(file, []byte(strconv.Itoa(min(inherited+score, oomScoreMax))), 0)
}

// reserveMemory holds what freeSharedMemory needs. The size of /dev/shm doesn't count inodes, so small files can use all other memory.
func reserveMemory() (release func()) {
	const bytes = 2 << 20
	reserve, _ := unix.Mmap(-1, 0, bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS|unix.MAP_POPULATE)
	return func() { _ = unix.Munmap(reserve) } // fails only if Mmap has
}

// freeSharedMemory removes an ended command's files from /dev/shm, because sending the results needs memory.
func freeSharedMemory() {
	isInContainer := os.Getpid() == 1
	if isInContainer && pipeDir() != sharedMemoryDir {
		_ = os.RemoveAll(sharedMemoryDir) // the mount point stays
	}
}
