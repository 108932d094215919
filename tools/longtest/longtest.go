// Package longtest marks the tests and sizes that only `make test-long` runs. That target sets
// JOULE_TEST_LONG=1 and tests every package that imports this one.
package longtest

import (
	"os"
	"testing"
)

func enabled() bool { return os.Getenv("JOULE_TEST_LONG") == "1" }

// Only skips the test except in a long run.
func Only(t testing.TB) {
	t.Helper()
	if !enabled() {
		t.Skip("make test-long runs it")
	}
}

// Size returns long in a long run, and usual otherwise.
func Size[T any](usual, long T) T {
	if enabled() {
		return long
	}
	return usual
}
