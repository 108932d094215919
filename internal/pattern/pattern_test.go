package pattern

import (
	"fmt"
	"strings"
	"testing"
)

func TestCompile(t *testing.T) {
	for text, want := range map[string]string{
		`listening on .{1,1000}:\d+`:        "<nil>",
		"(":                                 "missing closing",
		strings.Repeat("a", bytesMax+1):     "4097 bytes",
		strings.Repeat("a{1000}b{1000}", 6): "steps long",
		"(?:" + strings.Repeat("a", 100) + "){1000,}": "steps long",
	} {
		if _, err := Compile(text); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%.40s: got %v, want %s", text, err, want)
		}
	}
}
