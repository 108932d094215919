package e2e

import (
	"encoding/json"
	"flag"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
)

// A benchmark in this package is a test whose default size is small. Its make target sets the full size, and this flag.
var figuresFile = flag.String("figures", "", "write a benchmark's figures to this `file`")

// writeFigures logs a benchmark's figures, and writes them to the file that -figures names.
func writeFigures(t *testing.T, figures any) {
	t.Helper()
	text, err := json.MarshalIndent(figures, "", "  ")
	succeed(t, err)
	t.Logf("%s", text)
	if *figuresFile == "" {
		return
	}
	succeed(t, os.MkdirAll(filepath.Dir(*figuresFile), 0o755))
	succeed(t, os.WriteFile(*figuresFile, append(text, '\n'), 0o644))
}

// numbers parses a flag such as "100,1000".
func numbers(t *testing.T, list string) (all []int) {
	t.Helper()
	for word := range strings.SplitSeq(list, ",") {
		n, err := strconv.Atoi(word)
		succeed(t, err)
		all = append(all, n)
	}
	return all
}
