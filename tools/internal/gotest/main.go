// Command gotest runs `go test` for the Makefile. It shows progress, measures the tests, and keeps account of skipped tests.
//
//	gotest run [-results FILE] -- ARGS...   run `go test ARGS` once, and append each test's outcome to FILE
//	gotest summary FILE                     say in one line what passed, and what was skipped and why
//	gotest costs FILES...                   list the most expensive tests, with their waiting, running and CPU time
//	gotest noskips FILE ALLOWED             fail if a test was skipped that ALLOWED doesn't list
//	gotest remaining FILE TESTS...          print a -run pattern for the tests that have a reason to run again
//	gotest isolate PROGRAM ARGS...          run a program in the sandbox that root's tests have
package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"syscall"

	"github.com/joulecloud/joule/tools/testneeds"
)

func main() {
	if err := dispatch(os.Args[1:], os.Stdout); err != nil {
		fmt.Fprintln(os.Stderr, "gotest:", err)
		os.Exit(1)
	}
}

func dispatch(args []string, out io.Writer) error {
	switch {
	case len(args) > 0 && args[0] == "run":
		flags := flag.NewFlagSet("run", flag.ContinueOnError)
		file := flags.String("results", "", "append each test's outcome to this `file`")
		if err := flags.Parse(args[1:]); err != nil {
			return err
		}
		results, err := runTests(flags.Args(), out)
		return errors.Join(err, appendResults(*file, results))
	case len(args) == 2 && args[0] == "summary":
		return printSummary(args[1], out)
	case len(args) >= 2 && args[0] == "costs":
		return printCosts(args[1:], out)
	case len(args) == 3 && args[0] == "noskips":
		return checkSkips(args[1], args[2], out)
	case len(args) >= 2 && args[0] == "remaining":
		return printRemaining(args[1], args[2:], out)
	case len(args) >= 2 && args[0] == "isolate":
		testneeds.Isolate()
		return syscall.Exec(args[1], args[1:], os.Environ())
	}
	return errors.New("usage: gotest run [-results FILE] -- ARGS... | summary FILE | costs FILES | noskips FILE ALLOWED | remaining FILE TESTS | isolate PROGRAM ARGS")
}
