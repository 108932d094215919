package shim

import (
	"fmt"
	"os"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// HasHandler reports whether the first process of the task in dir has a handler for a signal.
// The kernel drops a signal that a container's first process neither handles nor blocks.
func HasHandler(dir string, sig unix.Signal) (bool, error) {
	pid, err := PidIn(dir)()
	if err != nil {
		return false, err
	}
	path := fmt.Sprintf("/proc/%d/status", pid)
	status, err := os.ReadFile(path)
	if err != nil {
		return false, err
	}
	_, rest, _ := strings.Cut(string(status), "\nSigCgt:\t")
	mask, _, _ := strings.Cut(rest, "\n")
	caught, err := strconv.ParseUint(mask, 16, 64)
	if err != nil {
		return false, fmt.Errorf("read SigCgt in %s: %w", path, err)
	}
	return caught&(1<<(sig-1)) != 0, nil
}
