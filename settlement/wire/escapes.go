package wire

import (
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/joulecloud/joule/settlement/ledger"
)

// HasUnicode reports whether a result's message has characters that another Go may have escaped.
func HasUnicode(r ledger.Result) bool {
	return strings.ContainsFunc(r.Msg, func(c rune) bool { return c >= utf8.RuneSelf })
}

// KeepStoredEscapes gives replayed results the messages of the stored ones, where only their escapes differ.
//
// A refusal quotes its input, and its message is part of the block's digest. Go escapes the characters that its version
// of Unicode lacks, and Go 1.27 knows more than Go 1.26. Without this, a replay could give another digest than the stored one.
func KeepStoredEscapes(replayed, stored []ledger.Result) {
	for i := range min(len(replayed), len(stored)) {
		own, other := replayed[i].Msg, stored[i].Msg
		if own != other && escapeAll(own) == escapeAll(other) {
			replayed[i].Msg = other
		}
	}
}

// escapeAll writes each character beyond ASCII as strconv.Quote would if it didn't know that character.
func escapeAll(s string) string {
	var escaped []byte
	for _, c := range s {
		switch {
		case c < utf8.RuneSelf:
			escaped = append(escaped, byte(c))
		case c <= 0xffff:
			escaped = fmt.Appendf(escaped, `\u%04x`, c)
		default:
			escaped = fmt.Appendf(escaped, `\U%08x`, c)
		}
	}
	return string(escaped)
}
