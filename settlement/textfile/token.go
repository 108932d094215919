package textfile

import (
	"encoding/base64"
	"encoding/json"
	"strings"
)

// FormatToken returns a struct of strings as one word, which people pass on by mail or chat.
func FormatToken(v any) string {
	text, _ := json.Marshal(v) // strings can't fail
	return base64.RawURLEncoding.EncodeToString(text)
}

// FindToken returns the first word of FormatToken in a text. The word may be broken into lines,
// quoted as in a reply, or stand within a command or a letter.
func FindToken[T any](text string) (token T, found bool) {
	const start = "eyJ" // {" and a letter
	text = strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || r == '-' || r == '_' {
			return r
		}
		return -1
	}, text)
	for at := strings.Index(text, start); at >= 0; at = strings.Index(text, start) {
		var candidate T
		// The decoder stops at the closing brace, so what follows the word doesn't matter.
		if json.NewDecoder(base64.NewDecoder(base64.RawURLEncoding, strings.NewReader(text[at:]))).Decode(&candidate) == nil {
			return candidate, true
		}
		text = text[at+len(start):]
	}
	return token, false
}
