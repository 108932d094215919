package measure

import (
	"encoding/xml"
	"errors"
	"io"
	"strings"
	"testing"
)

// A plot is well-formed, has round numbers beside it, and shows no answers where there were
// none.
func TestPlot(t *testing.T) {
	svg := string(plot([]Sample{{At: 1, Users: 2, Active: 1, P99Ms: 110}, {At: 2, Users: 18, Active: 2, P99Ms: 370}, {At: 3}, {At: 4, Users: 1, P99Ms: 90}}))
	for d := xml.NewDecoder(strings.NewReader(svg)); ; {
		if _, err := d.Token(); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
	}
	for _, want := range []string{">20</text>", ">400</text>", ">200</text>"} {
		if !strings.Contains(svg, want) {
			t.Errorf("the plot is without %s", want)
		}
	}
	if n := strings.Count(svg[strings.LastIndex(svg, "<path"):], "M"); n != 2 {
		t.Errorf("the answers' line has %d parts, want 2", n)
	}
}
