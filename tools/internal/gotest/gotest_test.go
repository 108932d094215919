// Package gotest tests tools/gotest.sh.
package gotest

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// sample is a package whose test notes each of its runs in the file "runs".
const sample = `package sample

import (
	"os"
	"testing"
)

func TestSample(t *testing.T) {
	runs, _ := os.ReadFile("runs")
	os.WriteFile("runs", append(runs, 'x'), 0o600)
	switch mode, first := os.Getenv("MODE"), len(runs) == 0; {
	case mode == "broken", mode == "flaky" && first:
		t.Run("case", func(t *testing.T) { t.Error("too late") })
	case mode == "panics" && first:
		panic("once")
	case mode == "not linearizable" && first:
		t.Error("the history is not linearizable")
	}
}

func TestMain(m *testing.M) {
	code := m.Run()
	if os.Getenv("MODE") == "fails at the end" {
		code = 1
	}
	os.Exit(code)
}
`

func TestOnlyFailedTestsRunAgain(t *testing.T) {
	script, err := os.ReadFile("../../gotest.sh")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	for name, text := range map[string]string{"go.mod": "module sample\n", "sample_test.go": sample, "gotest.sh": string(script)} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, c := range []struct {
		mode, rerun string
		passes      bool
		runs        int
	}{
		{"good", "1", true, 1},
		{"flaky", "1", true, 2},
		{"flaky", "0", false, 1},
		{"broken", "1", false, 2},
		{"panics", "1", false, 1},
		{"not linearizable", "1", false, 1},
		{"fails at the end", "1", false, 1},
	} {
		t.Run(fmt.Sprintf("%s RERUN=%s", c.mode, c.rerun), func(t *testing.T) {
			runsFile := filepath.Join(dir, "runs")
			if err := os.WriteFile(runsFile, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), "bash", "gotest.sh", "./...", "-vet=off", "-count=1")
			cmd.Dir = dir
			cmd.Env = append(os.Environ(), "MODE="+c.mode, "RERUN="+c.rerun)
			out, failure := cmd.CombinedOutput()
			runs, err := os.ReadFile(runsFile)
			if err != nil {
				t.Fatal(err)
			}
			if (failure == nil) != c.passes || len(runs) != c.runs {
				t.Errorf("got %v after %d runs, want success %t after %d:\n%s", failure, len(runs), c.passes, c.runs, out)
			}
			named := strings.Contains(string(out), "FLAKY (failed above, passed alone): sample TestSample")
			if named != (c.passes && c.runs == 2) {
				t.Errorf("the test is named as flaky: %t\n%s", named, out)
			}
		})
	}
}
