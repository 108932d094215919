package render

import (
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"strings"

	"github.com/joulecloud/joule/cli/output"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

var (
	streamMarks = map[string]string{"stdout": "|", "stderr": "!", "joule": "*"}
	colours     = regexp.MustCompile("\x1b\\[[0-9;]*m")
)

// WriteLogLines drops colours and escapes other control characters: the text comes from a stranger's machine.
func WriteLogLines(w io.Writer, lines []*joulev1.LogLine, asJSON bool) (err error) {
	for _, line := range lines {
		if asJSON {
			if err := json.NewEncoder(w).Encode(JSON(line, 0)); err != nil {
				return err
			}
			continue
		}
		from := fmt.Sprint(Moment(line.UnixMs), " ", LeaseName(line.LeaseId), " ", output.Clean(line.Host))
		if line.AfterGap {
			_, _ = fmt.Fprintln(w, from, "* lines were left out here")
		}
		_, err = fmt.Fprintln(w, from, streamMarks[line.Stream], output.Clean(strings.ReplaceAll(colours.ReplaceAllString(line.Text, ""), "\t", "    ")))
	}
	return err
}
