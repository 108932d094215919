package command_test

import (
	"strings"
	"testing"
)

// A flag may refuse two days as too long, but then it refuses 48 hours in the same words.
func TestDaysWorkWhereverHoursDo(t *testing.T) {
	for _, line := range []string{
		"status --timeout TIME",
		"run --detach --time-limit TIME alpine",
		"run --max-wait TIME alpine",
		"run --start-limit TIME alpine",
		"deploy alpine --schedule @daily --time-limit TIME",
		"deploy alpine --idle TIME",
		"logs shop --since TIME",
		"invite --supplier west-dc --for TIME",
		"host drain dc-1 --deadline TIME",
		"policy set --fee 1% --slice TIME",
		"policy stake --unbond TIME --base 1 --factor 100% --yes",
	} {
		outcome := func(length string) (string, int) {
			s := newScript(t)
			t.Setenv("NOMAD_ADDR", s.url)
			s.directive([]string{"@fail", "ReadLog", "internal"}) // the fake's log has no end
			_, stderr, code := s.exec(strings.Fields("joule " + strings.ReplaceAll(line, "TIME", length)))
			if code != 2 {
				return "", code
			}
			return strings.ReplaceAll(stderr, length, "TIME"), code
		}
		got, gotCode := outcome("2d")
		want, wantCode := outcome("48h")
		if got != want || gotCode != wantCode {
			t.Errorf("joule %s: 2d gives exit code %d and %q, but 48h gives %d and %q", line, gotCode, got, wantCode, want)
		}
	}
}
