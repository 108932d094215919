//go:build !unix

package program

import "os/exec"

// killWithChildren does nothing. A cashier runs on Linux; this file lets the command line compile.
func killWithChildren(*exec.Cmd) {}
