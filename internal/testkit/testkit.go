// Package testkit has the helpers that many packages' tests need.
package testkit

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Must returns v, and panics if err isn't nil.
func Must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// NoError ends the test if one of errs isn't nil.
func NoError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// WriteFile writes a file that everyone may read, and creates its directory.
func WriteFile(t testing.TB, path, text string) {
	t.Helper()
	NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
	NoError(t, os.WriteFile(path, []byte(text), 0o644))
}

// Eventually calls try until it returns nil, and ends the test if that takes longer than limit.
// It polls every millisecond at first, and less often the longer it has waited.
func Eventually(t testing.TB, limit time.Duration, what string, try func() error) {
	t.Helper()
	began := time.Now()
	for err := try(); err != nil; err = try() {
		waited := time.Since(began)
		if waited > limit {
			t.Fatalf("waited %s for %s: %v", limit, what, err)
		}
		time.Sleep(min(time.Millisecond+waited/10, 200*time.Millisecond))
	}
}

// Until is Eventually for a condition.
func Until(t testing.TB, limit time.Duration, what string, done func() bool) {
	t.Helper()
	Eventually(t, limit, what, func() error {
		if !done() {
			return errors.New("timed out")
		}
		return nil
	})
}
