package e2e

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/joulecloud/joule/cli/devcluster"
)

// The CPU of a task that burns is billed, and no more than there was wall time.
func TestCPUIsBilled(t *testing.T) {
	f := plainCluster.take(t)
	_, alloc := f.submit(t, task{command: "/bin/bash", args: []string{"-c", "end=$((SECONDS+2)); while ((SECONDS < end)); do :; done"}})
	lease := f.closed(t, alloc)
	f.exact(t, lease, "bash")
	if lease.Billed.CpuMs == 0 || lease.Billed.CpuMs > lease.Billed.WallMs+20 {
		t.Errorf("got %d ms of CPU in %d ms of wall time of one busy loop", lease.Billed.CpuMs, lease.Billed.WallMs)
	}
	if want := lease.Billed.WallMs * 64; lease.Billed.MemoryMibMs != want {
		t.Errorf("got %d MiB·ms, want %d", lease.Billed.MemoryMibMs, want)
	}
}

func kill(t *testing.T, pid int, sig syscall.Signal) {
	t.Helper()
	if err := syscall.Kill(pid, sig); err != nil {
		t.Fatalf("signal %d: %v", pid, err)
	}
}

func hostdPid(t *testing.T, h *devcluster.Host) int {
	t.Helper()
	info, err := h.Hostd().Host(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return info.Pid
}

const pluginName = "nomad-driver-joule"

// pluginPid is the plugin process of the host's agent, or of the one before it.
func pluginPid(t *testing.T, h *devcluster.Host) int {
	t.Helper()
	for _, pid := range h.Agent.Family() {
		if slices.Contains(processes(t, pluginName), pid) {
			return pid
		}
	}
	t.Fatalf("no plugin process of %s", h.Name)
	return 0
}

func processes(t *testing.T, words ...string) []int {
	t.Helper()
	files, err := filepath.Glob("/proc/[0-9]*/cmdline")
	if err != nil {
		t.Fatal(err)
	}
	var pids []int
next:
	for _, file := range files {
		b, err := os.ReadFile(file)
		if err != nil {
			continue // it has ended meanwhile
		}
		line := string(bytes.ReplaceAll(b, []byte{0}, []byte(" ")))
		for _, w := range words {
			if !strings.Contains(line, w) {
				continue next
			}
		}
		if pid, err := strconv.Atoi(filepath.Base(filepath.Dir(file))); err == nil && pid != os.Getpid() {
			pids = append(pids, pid)
		}
	}
	return pids
}
