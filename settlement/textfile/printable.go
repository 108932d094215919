package textfile

import (
	"regexp"
	"strings"
	"unicode"
)

// escapes matches a terminal's control sequences: CSI, strings such as OSC, and the short ones.
var escapes = regexp.MustCompile(`\x1b(\[[0-?]*[ -/]*[@-~]|[\]PX^_][^\a\x1b\n]*(\a|\x1b\\)?|[ -/]*[0-~])`)

// Printable makes a stranger's text valid UTF-8, without control characters other than tab and newline.
func Printable(s string) string {
	return strings.Map(func(r rune) rune {
		if r != '\n' && r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)) {
			return -1
		}
		return r
	}, escapes.ReplaceAllString(strings.ToValidUTF8(s, "\uFFFD"), ""))
}

// TerminalLine returns what a terminal would show of a line of output: a progress bar rewrites its
// line after each carriage return.
func TerminalLine(line string) string {
	return Printable(line[strings.LastIndexByte(strings.TrimRight(line, "\r\n"), '\r')+1:])
}
