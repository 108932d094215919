// Command beater is the task that a torture run has in its pools: it writes down when it
// ran, and under which epoch.
package main

import (
	"fmt"
	"os"

	"github.com/joulecloud/joule/tools/pooltorture/beat"
)

func main() {
	if err := beat.Run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "beater:", err)
		os.Exit(1)
	}
}
