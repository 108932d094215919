package main

import (
	"testing"

	"github.com/joulecloud/joule/tools/longtest"
)

func TestEveryPageAnswers(t *testing.T) {
	longtest.Only(t)
	if err := run(t.Context(), t.Output(), 10, 5, 1, 0); err != nil {
		t.Fatal(err)
	}
}
