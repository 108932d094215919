package main

import "testing"

// TestEveryPageAnswers is `make bench-pages` on a short history.
func TestEveryPageAnswers(t *testing.T) {
	if testing.Short() {
		t.Skip("starts two servers")
	}
	if err := run(t.Context(), t.Output(), 10, 5, 1, 0); err != nil {
		t.Fatal(err)
	}
}
