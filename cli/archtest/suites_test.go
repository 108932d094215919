package archtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// readSuites runs tools/suites.sh with the given bodies for two of its functions, and returns the words that they print.
func readSuites(t *testing.T, suite, stories string) []string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "bash", "-ec", "its_tests() { :; }; suite() { "+suite+"; }; its_stories() { "+stories+"; }; . tools/suites.sh")
	cmd.Dir = root
	words := strings.Fields(string(testkit.Must(cmd.Output())))
	if len(words) == 0 {
		t.Fatal("tools/suites.sh lists nothing")
	}
	return words
}

// A path that is misspelt never changes, so its suite would get no early turn.
func TestThePathsOfSuitesExist(t *testing.T) {
	for _, path := range readSuites(t, `echo "${@:3}"`, ":") {
		if _, err := os.Stat(filepath.Join(root, path)); err != nil {
			t.Errorf("tools/suites.sh: %v", err)
		}
	}
}

func TestSuitesTakeTurns(t *testing.T) {
	records := t.TempDir()
	turns := func(suites string, args ...string) string {
		cmd := exec.CommandContext(t.Context(), filepath.Join(root, "tools/turns.sh"), args...)
		cmd.Stdin, cmd.Stderr = strings.NewReader(suites), t.Output()
		return string(testkit.Must(cmd.Output()))
	}
	const before, after = "a 60 1\nb 60 1\nc 90 1\nd 30 1\n", "a 60 1\nb 60 1\nc 90 2\nd 30 1\n"
	for _, run := range []struct {
		why, suites, seconds, want string
		fails                      bool
	}{
		{why: "a small suite fills the rest", suites: before, seconds: "100", want: "a 60 1\nd 30 1\n"},
		{why: "a suite that has never passed is first", suites: before, seconds: "60", want: "b 60 1\n"},
		{why: "the last one", suites: before, seconds: "90", want: "c 90 1\n"},
		{why: "the longest wait is first", suites: before, seconds: "60", want: "a 60 1\n"},
		{why: "a change is ahead of any wait", suites: after, seconds: "90", want: "c 90 2\n"},
		{why: "the longest waits again", suites: after, seconds: "90", want: "d 30 1\nb 60 1\n"},
		{why: "a run fails", suites: after, seconds: "60", want: "a 60 1\n", fails: true},
		{why: "its suite is first again", suites: before, seconds: "90", want: "a 60 1\nd 30 1\n"},
		{why: "the time is used up", suites: after, seconds: "-5", want: ""},
	} {
		got := turns(run.suites, "choose", records, run.seconds)
		if got != run.want {
			t.Fatalf("%s: got %q, want %q", run.why, got, run.want)
		}
		if !run.fails {
			turns(got, "passed", records)
		}
	}
}

func TestEachPromiseHasAStoryThatAlwaysRuns(t *testing.T) {
	var source strings.Builder
	for _, dir := range []string{"cli/e2e", "tools/freshmachine"} {
		for _, file := range testkit.Must(filepath.Glob(filepath.Join(root, dir, "*_test.go"))) {
			source.Write(testkit.Must(os.ReadFile(file)))
		}
	}
	page := string(testkit.Must(os.ReadFile(filepath.Join(root, "docs/internals/development.md"))))
	takingTurns := readSuites(t, ":", `echo "$@"`)
	var always []string
	for _, promise := range []string{"bill", "failover", "isolation", "deploy", "moved run", "database", "upgrade"} {
		row := regexp.MustCompile(`(?m)^\| ` + promise + ` \| .*`).FindString(page)
		stories := regexp.MustCompile(`Test\w+`).FindAllString(row, -1)
		if len(stories) == 0 {
			t.Errorf("docs/internals/development.md names no story for %q", promise)
		}
		for _, story := range stories {
			if !strings.Contains(source.String(), "\nfunc "+story+"(") || slices.Contains(takingTurns, story) {
				t.Errorf("%s: %s doesn't exist, or takes turns", promise, story)
			}
		}
		always = append(always, stories...)
	}
	// A story in no suite would run every time, beyond CI's budget. One in two suites would run only when both have their turn.
	listed := slices.Concat(always, takingTurns)
	var stories []string
	for _, file := range testkit.Must(filepath.Glob(filepath.Join(root, "cli/e2e/*_test.go"))) {
		for _, m := range regexp.MustCompile(`(?m)^func (Test\w+)\(t `).FindAllSubmatch(testkit.Must(os.ReadFile(file)), -1) {
			story := string(m[1])
			stories = append(stories, story)
			if first := slices.Index(listed, story); first < 0 || slices.Contains(listed[first+1:], story) {
				t.Errorf("%s must be in exactly one suite of tools/suites.sh, or be a promise's story", story)
			}
		}
	}
	for _, story := range takingTurns {
		if !slices.Contains(stories, story) {
			t.Errorf("tools/suites.sh: cli/e2e has no %s", story)
		}
	}
}
