package command_test

import (
	"bytes"
	"context"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/command"
)

func TestMapEndsWhileItWaitsForInput(t *testing.T) {
	output := filepath.Join(t.TempDir(), "out")
	input, writer := io.Pipe()
	t.Cleanup(func() { _ = writer.Close() })
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	var errs bytes.Buffer
	deps := newScript(t).deps(io.Discard, &errs)
	deps.In = input
	go func() {
		_, _ = io.WriteString(writer, "no line end") // returns once the map reads
		interrupt()
	}()
	code := command.Main(ctx, deps, []string{"joule", "map", "shop", "--input", "-", "--output", output})
	if code != 130 || !strings.Contains(errs.String(), "interrupted") {
		t.Errorf("got exit code %d, %q", code, errs.String())
	}
}
