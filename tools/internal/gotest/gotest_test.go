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
	case mode == "good", mode == "fails after its tests":
	case mode == "panics" && first:
		panic("once")
	case mode == "its program panics" && first:
		t.Error("it printed\npanic: once")
	case mode == "broken", first:
		t.Run("case", func(t *testing.T) { t.Error("too late") })
	case mode == "skips the second time":
		t.Skip()
	}
}

func TestLater(t *testing.T) {
	if os.Getenv("MODE") == "dies later" {
		os.Exit(1)
	}
}

func TestTorture(t *testing.T) {
	if os.Getenv("MODE") == "torture fails too" {
		t.Error("a write is lost")
	}
}

func TestMain(m *testing.M) {
	code := m.Run()
	switch os.Getenv("MODE") {
	case "fails after its tests":
		code = 1
	case "changes the machine":
		println("FAIL: the machine changed")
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
		mode, flag, rerun string
		passes            bool
		runs              int
	}{
		{"good", "-count=1", "1", true, 1},
		{"flaky", "-count=1", "1", true, 2},
		{"flaky", "-count=1", "0", false, 1},
		{"flaky", "-count=3", "1", false, 3},
		{"flaky", "-failfast", "1", false, 1},
		{"flaky", "-run=Sample", "1", false, 1},
		{"broken", "-count=1", "1", false, 2},
		{"skips the second time", "-count=1", "1", false, 2},
		{"panics", "-count=1", "1", false, 1},
		{"its program panics", "-count=1", "1", false, 1},
		{"dies later", "-count=1", "1", false, 1},
		{"torture fails too", "-count=1", "1", false, 1},
		{"changes the machine", "-count=1", "1", false, 1},
		{"fails after its tests", "-count=1", "1", false, 1},
	} {
		t.Run(fmt.Sprintf("%s %s RERUN=%s", c.mode, c.flag, c.rerun), func(t *testing.T) {
			runsFile := filepath.Join(dir, "runs")
			if err := os.WriteFile(runsFile, nil, 0o600); err != nil {
				t.Fatal(err)
			}
			cmd := exec.CommandContext(t.Context(), "bash", "gotest.sh", "./...", "-vet=off", c.flag)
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
