//go:build unix

package program

import (
	"os/exec"
	"syscall"
)

// killWithChildren makes the cancellation of cmd end the program's children too.
func killWithChildren(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
}
