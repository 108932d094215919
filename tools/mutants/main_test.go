package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Every fault can still be planted: code that has changed since needs its fault
// changed too (tools/mutants/mutants.txt).
func TestFaultsFitTheCode(t *testing.T) {
	mutants, err := parse(list)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range mutants {
		for _, c := range m.changes {
			src, err := os.ReadFile(filepath.Join("..", "..", c.file))
			if err != nil {
				t.Errorf("%s: %v", m.name, err)
				continue
			}
			if got, err := c.apply(string(src)); err != nil {
				t.Errorf("%s: %v", m.name, err)
			} else if got == string(src) {
				t.Errorf("%s: changes nothing", m.name)
			}
		}
	}
}

func TestFailedNamesTheSubtest(t *testing.T) {
	out := "=== RUN x\n--- FAIL: TestA (0.1s)\n    --- FAIL: TestA/b (0.1s)\nFAIL\n"
	if got := failed(out); got != "TestA/b" {
		t.Errorf("got %q, want TestA/b", got)
	}
	if got := failed("ok\n"); got != "" {
		t.Errorf("got %q, want none", got)
	}
}

func TestATimeoutNoticesNoFault(t *testing.T) {
	const trace = "\n\ngoroutine 7 [running]:\nledger.TestA(0x1)\n"
	if got := failed("panic: test timed out after 5m0s" + trace); got != "" {
		t.Errorf("after a timeout: got %q, want none", got)
	}
	if got := failed("panic: overdraft" + trace); got != "TestA (panic)" {
		t.Errorf("after a panic: got %q, want TestA (panic)", got)
	}
}

func TestTheSeedChoosesTheSample(t *testing.T) {
	names := func(seed uint64) []string {
		mutants, err := options{seed: seed}.choose()
		if err != nil {
			t.Fatal(err)
		}
		var names []string
		for _, m := range mutants {
			names = append(names, m.name)
		}
		return names
	}
	if !slices.Equal(names(1), names(1)) {
		t.Error("one seed gives two orders")
	}
	if slices.Equal(names(1)[:5], names(2)[:5]) {
		t.Error("two seeds give the same sample")
	}
}

// A renamed test would leave its fault unnoticed, and only a sample of the faults runs in each turn.
func TestFaultsNameTestsThatExist(t *testing.T) {
	mutants, err := parse(list)
	if err != nil {
		t.Fatal(err)
	}
	for _, m := range mutants {
		for _, args := range m.tests {
			run := slices.Index(args, "-run")
			dir := slices.IndexFunc(args, func(arg string) bool { return strings.HasPrefix(arg, "./") })
			if run < 0 {
				continue
			}
			topLevel, _, _ := strings.Cut(args[run+1], "/")
			if !slices.ContainsFunc(testsIn(t, args[dir]), regexp.MustCompile(topLevel).MatchString) {
				t.Errorf("%s: %s has no test that matches %s", m.name, args[dir], topLevel)
			}
		}
	}
}

var testFunction = regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w*)`)

func testsIn(t *testing.T, dir string) (names []string) {
	files, _ := filepath.Glob(filepath.Join("..", "..", dir, "*_test.go")) // the pattern is valid
	for _, file := range files {
		src, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range testFunction.FindAllSubmatch(src, -1) {
			names = append(names, string(match[1]))
		}
	}
	return names
}
