// Command first reports its start time by the kernel's clock, then waits to be stopped. With an argument
// it exits at once.
package main

import (
	"fmt"
	"os"

	"golang.org/x/sys/unix"
)

func main() {
	var ts unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_MONOTONIC, &ts)
	fmt.Println(ts.Nano())
	if len(os.Args) == 1 {
		_ = unix.Pause()
	}
}
