// Package testseed gives random tests their seeds. The seed is 1 unless JOULE_TEST_SEED is set.
// Property tests don't need it: rapid reads RAPID_SEED.
package testseed

import (
	"os"
	"strconv"
	"testing"
)

const variable = "JOULE_TEST_SEED"

// Get returns the test's seed, and logs it if the test fails. The environment variables named
// by own take precedence over JOULE_TEST_SEED.
func Get(t testing.TB, own ...string) uint64 {
	t.Helper()
	name, text := variable, "1"
	for _, candidate := range append(own, variable) {
		if value := os.Getenv(candidate); value != "" {
			name, text = candidate, value
			break
		}
	}
	seed, err := strconv.ParseUint(text, 10, 64)
	if err != nil {
		t.Fatalf("%s: %v", name, err)
	}
	t.Attr("seed", text) // CI repeats such tests with the commit's seed
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("to repeat, in this package: %s=%d go test -run '^%s$'", name, seed, t.Name())
		}
	})
	return seed
}
