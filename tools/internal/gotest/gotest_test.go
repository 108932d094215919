package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// sample is a package whose tests behave as $MODE says. TestSample notes each of its runs in the file "runs".
const sample = `package sample

import (
	"os"
	"testing"
)

var mode = os.Getenv("MODE")

func TestSample(t *testing.T) {
	runs, _ := os.ReadFile("runs")
	os.WriteFile("runs", append(runs, 'x'), 0o600)
	t.Log("chatter")
	switch {
	case mode == "fails once" && len(runs) == 0:
		t.Run("case", func(t *testing.T) { t.Error("too late") })
	case mode == "panics":
		panic("out of range")
	case mode == "exits":
		os.Exit(3)
	}
}

func TestFirewall(t *testing.T) {
	t.Log("looking for it")
	if mode != "has everything" {
		t.Skip("needs iptables: apt-get install iptables")
	}
}

func TestSlow(t *testing.T) {
	t.Run("case", func(t *testing.T) { t.Skip("takes minutes") })
}

func TestSeeded(t *testing.T) {
	if mode == "random" {
		t.Attr("seed", "1")
	}
}

func TestProperty(t *testing.T) {
	if mode == "random" {
		t.Run("case", func(t *testing.T) { t.Log("[rapid] OK, passed 100 tests") })
	}
}

func TestMain(m *testing.M) {
	code := m.Run()
	if mode == "fails after its tests" {
		code = 1
	}
	os.Exit(code)
}
`

// enterSample makes the sample the current directory.
func enterSample(t *testing.T) {
	t.Chdir(t.TempDir())
	testkit.WriteFile(t, "go.mod", "module sample\n")
	testkit.WriteFile(t, "sample_test.go", sample)
}

func gotest(args ...string) (string, error) {
	var out strings.Builder
	err := dispatch(args, &out)
	return out.String(), err
}

func runSample(t *testing.T, mode string) (string, error) {
	t.Setenv("MODE", mode)
	return gotest("run", "-results", "results", "--", "-vet=off", "-count=1", "./...")
}

func TestEveryFailureIsFinal(t *testing.T) {
	testkit.Slow(t)
	for mode, want := range map[string]string{
		"fails once":            "too late",
		"panics":                "panic: out of range",
		"exits":                 "chatter",
		"fails after its tests": "FAIL\tsample",
	} {
		t.Run(mode, func(t *testing.T) {
			enterSample(t)
			out, err := runSample(t, mode)
			if err == nil || !strings.Contains(out, want) {
				t.Errorf("got %v, want an error and %q in:\n%s", err, want, out)
			}
			if runs, _ := os.ReadFile("runs"); len(runs) != 1 {
				t.Errorf("the test ran %d times, want once", len(runs))
			}
			if _, err := runSample(t, "good"); err != nil {
				t.Fatal(err)
			}
			if out, err := gotest("summary", "results"); err == nil {
				t.Errorf("a later pass hides the failure: %s", out)
			}
		})
	}
}

// A log that is cut in the middle still says why a test failed.
func TestTheFinalListRepeatsAFailuresMessage(t *testing.T) {
	enterSample(t)
	testkit.WriteFile(t, "allowed", "")
	if out, err := runSample(t, "fails once"); err == nil {
		t.Fatalf("got no error:\n%s", out)
	}
	out, err := gotest("noskips", "results", "allowed")
	if err == nil || !strings.Contains(out, "FAILED: sample TestSample/case\n    too late\n") {
		t.Errorf("got %v:\n%s", err, out)
	}
}

func TestBuildErrorIsShown(t *testing.T) {
	enterSample(t)
	testkit.WriteFile(t, "broken.go", "package sample\n\nvar _ = unknown\n")
	out, err := runSample(t, "good")
	if err == nil || !strings.Contains(out, "undefined: unknown") {
		t.Errorf("got %v:\n%s", err, out)
	}
}

func TestSkipsAreAccountedFor(t *testing.T) {
	enterSample(t)
	out, err := runSample(t, "good")
	if err != nil || !strings.HasPrefix(out, "ok  \tsample") || strings.Contains(out, "chatter") {
		t.Fatalf("got %v:\n%s", err, out)
	}
	const summary = "4 passed, 0 failed, 2 skipped: 1 for lack of iptables; 1 left to `make test-full`\n"
	if out, err := gotest("summary", "results"); err != nil || out != summary {
		t.Errorf("got %q, %v, want %q", out, err, summary)
	}

	testkit.WriteFile(t, "allowed", "# a comment\n\nsample TestSlow/case it takes a day\n")
	out, err = gotest("noskips", "results", "allowed")
	if err == nil || !strings.Contains(out, "MUST NOT BE SKIPPED: sample TestFirewall: needs iptables") {
		t.Errorf("got %v:\n%s", err, out)
	}
	if _, err := runSample(t, "has everything"); err != nil {
		t.Fatal(err)
	}
	const listed = "skipped: sample TestSlow/case: it takes a day\n5 passed, 0 failed, 1 skipped\n"
	if out, err := gotest("noskips", "results", "allowed"); err != nil || out != listed {
		t.Errorf("after a run that passed: got %q, %v, want %q", out, err, listed)
	}

	testkit.WriteFile(t, "allowed", "sample * it takes a day\n")
	if out, err := gotest("noskips", "results", "allowed"); err != nil || out != listed {
		t.Errorf("with a line for the whole package: got %q, %v, want %q", out, err, listed)
	}

	testkit.WriteFile(t, "allowed", "sample TestSlow/case\n")
	if _, err := gotest("noskips", "results", "allowed"); err == nil || !strings.Contains(err.Error(), "allowed:1") {
		t.Errorf("a line without a reason: got %v", err)
	}
}

func TestOnlyTestsWithAReasonRemain(t *testing.T) {
	enterSample(t)
	if out, err := runSample(t, "random"); err != nil {
		t.Fatalf("%v:\n%s", err, out)
	}
	for named, want := range map[string]string{
		"TestOther":  "^(TestFirewall|TestProperty|TestSeeded|TestSlow)$\n",
		"TestSample": "^(TestFirewall|TestProperty|TestSample|TestSeeded|TestSlow)$\n",
	} {
		if out, err := gotest("remaining", "results", named); err != nil || out != want {
			t.Errorf("with %s: got %q, %v, want %q", named, out, err, want)
		}
	}
	if out, err := runSample(t, "exits"); err == nil {
		t.Fatalf("got no error:\n%s", out)
	}
	if out, err := gotest("remaining", "results"); err == nil {
		t.Errorf("after a package has failed: got %q and no error", out)
	}
}

func TestNoTestsIsNoSuccess(t *testing.T) {
	file := filepath.Join(t.TempDir(), "results")
	testkit.WriteFile(t, file, "")
	if out, err := gotest("summary", file); err == nil {
		t.Errorf("got %q and no error", out)
	}
}
