package archtest

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/manual"
	"github.com/joulecloud/joule/driver/release"
)

// earlierReleases returns the number and the commit of each release, oldest first.
func earlierReleases(t *testing.T) [][]string {
	t.Helper()
	rows := manual.Rows(t, "docs/upgrade.md", "releases")
	if len(rows) == 0 {
		t.Fatal("docs/upgrade.md lists no release")
	}
	return rows
}

// numberParts returns a version's major, minor and patch number. "0.7" is 0.7.0.
func numberParts(t *testing.T, version string) []int {
	t.Helper()
	parts := make([]int, 3)
	_, err := fmt.Sscanf(version+".0", "%d.%d.%d", &parts[0], &parts[1], &parts[2])
	if err != nil {
		t.Fatalf("%q is not a release's number: %v", version, err)
	}
	return parts
}

// pip and apt replace a package only with a higher number, so a fix under an old number reaches nobody.
func TestTheVersionIsAboveEveryEarlierRelease(t *testing.T) {
	current := release.Version()
	for _, row := range earlierReleases(t) {
		number, commit := row[0], row[1]
		if slices.Compare(numberParts(t, current), numberParts(t, number)) <= 0 {
			t.Errorf("this code calls itself %s, but release %s is %s: raise the number in driver/release/release.go", current, number, commit)
		}
	}
}

func TestCompatibilityIsCheckedAgainstTheLastRelease(t *testing.T) {
	rows := earlierReleases(t)
	last := rows[len(rows)-1]
	number, commit := last[0], last[1]

	released := regexp.MustCompile(`(?m)^RELEASED := (\w+)$`).FindStringSubmatch(manual.Page(t, "tools/dev.mk"))
	if released == nil || released[1] != commit {
		t.Errorf("tools/dev.mk has %q, want RELEASED := %s, the last release in docs/upgrade.md", released, commit)
	}
	for file, mention := range map[string]string{
		"tools/upgrade/upgrade_test.go":      `"` + commit + `"`,
		"tools/freshmachine/upgrade_test.go": `{"` + number + `", `,
		"cli/python/tests/released.txt":      "release " + number + ". ",
	} {
		if !strings.Contains(manual.Page(t, file), mention) {
			t.Errorf("%s doesn't cover release %s: want %q in it", file, number, mention)
		}
	}
}
