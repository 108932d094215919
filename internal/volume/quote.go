package volume

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/rangetable"
)

// A summary's hash covers quoted names, and strconv.Quote escapes the characters that Go's version of Unicode lacks.
// So that version is part of the format. Otherwise a new Go would take intact snapshots for damaged ones.
const (
	hashedUnicode = "17.0.0" // as in Go 1.27, which has built all packages
	go126Unicode  = "15.0.0" // only read: releases up to 0.7 could be built from source with Go 1.26
)

// quoteAs is strconv.Quote as it works in a Go with the given version of Unicode.
func quoteAs(version, s string) string {
	known := rangetable.Assigned(version)
	var quoted strings.Builder
	for _, r := range strconv.Quote(s) {
		switch {
		case r < utf8.RuneSelf || unicode.Is(known, r):
			quoted.WriteRune(r)
		case r <= 0xffff:
			fmt.Fprintf(&quoted, `\u%04x`, r)
		default:
			fmt.Fprintf(&quoted, `\U%08x`, r)
		}
	}
	return quoted.String()
}
