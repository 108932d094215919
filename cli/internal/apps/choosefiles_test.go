package apps

import (
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/internal/testkit"
)

func TestR6_JouleignoreLeavesFilesOut(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{".venv/pyvenv.cfg", "a.csv", "caf\xe9/b.csv", "data/x", "src/data/x", "src/keep.csv"} {
		testkit.NoError(t, os.MkdirAll(filepath.Dir(filepath.Join(dir, name)), 0o755))
		testkit.WriteFile(t, filepath.Join(dir, name), "")
	}
	for text, want := range map[string]string{
		"":                                 "",
		".venv\n# data\n":                  ".venv",
		"\ufeff.venv/ \r\n\r\n  a.csv\r\n": ".venv a.csv",
		"\xff\xfea\x00*\x00\r\x00\n\x00":   "a.csv",
		"\xfe\xff\x00a\x00*\x00\r\x00\n":   "a.csv",
		"*.csv\n!keep.csv":                 "a.csv caf\xe9/b.csv",
		"*.csv\n!/src":                     "a.csv caf\xe9/b.csv src/keep.csv",
		"*\n!*/\n!*.csv":                   ".jouleignore .venv/pyvenv.cfg data/x src/data/x",
		"src/**\n!keep.csv":                "src/data",
		"src/**/x\na.csv/":                 "src/data/x",
		"[!a].csv":                         "caf\xe9/b.csv",
		"data":                             "data src/data",
		"/data":                            "data",
		"./src/data/":                      "src/data",
	} {
		testkit.WriteFile(t, filepath.Join(dir, ignoreFile), text)
		c := surveyFiles(dir, testkit.Must(chooseFiles(&frame.Invocation{Deps: frame.Deps{Err: io.Discard}}, "--in", dir, true)))
		if strings.Join(c.omitted, " ") != want || slices.Contains(c.environments, ".venv") == strings.Contains(want, ".venv") {
			t.Errorf("%q: got %+v, want %q", text, c, want)
		}
	}
	testkit.WriteFile(t, filepath.Join(dir, ignoreFile), "ok\n[a")
	if _, err := readIgnoreFile(dir); err == nil || !strings.Contains(err.Error(), `.jouleignore: "[a"`) {
		t.Errorf("got %v, want the file and the pattern", err)
	}
}
