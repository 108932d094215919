package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
)

// missing matches a skip for something that the machine lacks, without the advice that may follow.
var missing = regexp.MustCompile(`^needs ([^:(]+)`)

// printSummary prints one line with the number of tests by outcome, and of skipped tests by reason.
// It returns an error if a test failed or none passed.
func printSummary(file string, out io.Writer) error {
	results, err := readResults(file)
	if err != nil {
		return err
	}
	outcomes, reasons := map[string]int{}, map[string]int{}
	for _, r := range results {
		outcomes[r.Outcome]++
		if r.Outcome != skipped {
			continue
		}
		if m := missing.FindStringSubmatch(r.Reason); m != nil {
			reasons["for lack of "+strings.TrimSpace(m[1])]++
		} else {
			reasons["left to `make test-full`"]++
		}
	}
	line := fmt.Sprintf("%d passed, %d failed, %d skipped", outcomes[passed], outcomes[failed], outcomes[skipped])
	mostFirst := func(a, b string) int { return cmp.Or(reasons[b]-reasons[a], strings.Compare(a, b)) }
	separator := ":"
	for _, reason := range slices.SortedFunc(maps.Keys(reasons), mostFirst) {
		line += fmt.Sprintf("%s %d %s", separator, reasons[reason], reason)
		separator = ";"
	}
	if _, err := fmt.Fprintln(out, line); err != nil {
		return err
	}
	return verdict(outcomes)
}

func verdict(outcomes map[string]int) error {
	if outcomes[failed] > 0 {
		return errors.New("tests failed")
	}
	if outcomes[passed] == 0 {
		return errors.New("no test passed")
	}
	return nil
}

// checkSkips lists the failed and the skipped tests. It returns an error if a test failed, or if one
// was skipped that the file allowed doesn't name.
func checkSkips(file, allowed string, out io.Writer) error {
	results, err := readResults(file)
	if err != nil {
		return err
	}
	allowances, err := readAllowances(allowed)
	if err != nil {
		return err
	}
	var text strings.Builder
	outcomes, unlisted := map[string]int{}, 0
	for _, r := range results {
		outcomes[r.Outcome]++
		reason, listed := allowances[testID{r.Package, r.Test}]
		if !listed {
			reason, listed = allowances[testID{r.Package, "*"}]
		}
		switch {
		case r.Outcome == failed:
			fmt.Fprintf(&text, "FAILED: %s %s\n", r.Package, r.Test)
			for message := range strings.SplitSeq(r.Reason, "\n") {
				if message != "" {
					fmt.Fprintf(&text, "    %.400s\n", message)
				}
			}
		case r.Outcome == skipped && listed:
			fmt.Fprintf(&text, "skipped: %s %s: %s\n", r.Package, r.Test, reason)
		case r.Outcome == skipped:
			unlisted++
			fmt.Fprintf(&text, "MUST NOT BE SKIPPED: %s %s: %s\n", r.Package, r.Test, r.Reason)
		}
	}
	fmt.Fprintf(&text, "%d passed, %d failed, %d skipped\n", outcomes[passed], outcomes[failed], outcomes[skipped])
	if _, err := io.WriteString(out, text.String()); err != nil {
		return err
	}
	if unlisted > 0 {
		return fmt.Errorf("%d skipped tests aren't in %s", unlisted, allowed)
	}
	return verdict(outcomes)
}

// readAllowances reads lines of the form "PACKAGE TEST REASON...", and returns the reasons by test.
// The test "*" stands for all tests of its package.
func readAllowances(file string) (map[testID]string, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	allowances := map[testID]string{}
	for i, line := range strings.Split(string(text), "\n") {
		words := strings.Fields(line)
		if len(words) == 0 || strings.HasPrefix(words[0], "#") {
			continue
		}
		if len(words) < 3 {
			return nil, fmt.Errorf("%s:%d: want a package, a test and a reason, got %q", file, i+1, line)
		}
		allowances[testID{words[0], words[1]}] = strings.Join(words[2:], " ")
	}
	return allowances, nil
}
