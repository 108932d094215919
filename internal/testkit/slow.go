package testkit

import (
	"os"
	"testing"
)

// Slow leaves a test to `make test-full`. `make race` and `make mutants` pass -short too,
// and set JOULE_TEST_SLOW=1 to keep these tests.
func Slow(t testing.TB) {
	t.Helper()
	if testing.Short() && os.Getenv("JOULE_TEST_SLOW") != "1" {
		t.Skip("is slow")
	}
}
