package demo

import (
	"flag"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/devcluster"
	"github.com/joulecloud/joule/cli/manual"
)

var _ = flag.Bool("update", false, "write the tables in docs/reference/operator-commands.md")

var flagLine = regexp.MustCompile(`(?m)^ +(--\S+(?: \S+)?) *(.*)$`)

// `joule demo` and `joule dev` parse their own flags, so the test in cli/command doesn't see them.
func TestManualHasEveryFlag(t *testing.T) {
	var demoHelp, devHelp strings.Builder
	_, _ = ParseOptions([]string{"--help"}, &demoHelp) // the error says that help was asked for
	_ = devcluster.Dev(t.Context(), []string{"--help"}, &devHelp, io.Discard)
	for command, help := range map[string]string{"demo": demoHelp.String(), "dev": devHelp.String()} {
		var rows [][]string
		for _, m := range flagLine.FindAllStringSubmatch(help, -1) {
			if m[2] == "" {
				t.Errorf("joule %s %s has no explanation", command, m[1])
			}
			rows = append(rows, []string{"`" + m[1] + "`", m[2]})
		}
		manual.CheckGenerated(t, "docs/reference/operator-commands.md", command, rows)
	}
}
