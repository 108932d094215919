// Command first says when it runs, by the kernel's clock, and waits for its end. With an
// argument it doesn't wait.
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
