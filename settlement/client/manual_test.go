package client_test

import (
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/manual"
)

// The manual shows the example that the compiler checks.
func TestManualShowsTheExample(t *testing.T) {
	const page = "docs/reference/go-packages.md"
	source := manual.Page(t, "settlement/client/example_test.go")
	_, example, _ := strings.Cut(source, "\n\n") // without the package clause
	if !strings.Contains(manual.Page(t, page), "```go\n"+example+"```") {
		t.Errorf("%s doesn't show example_test.go as it is now:\n%s", page, example)
	}
}
