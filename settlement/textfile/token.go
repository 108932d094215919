package textfile

import (
	"encoding/base64"
	"encoding/json"
	"strings"
)

// Limits on the search for a token, which reads the text once for each start.
const (
	tokenTextMax   = 1 << 20
	tokenStartsMax = 20
)

// FormatToken returns a struct of strings as one word, which people pass on by mail or chat.
func FormatToken(v any) string {
	text, _ := json.Marshal(v) // strings can't fail
	return base64.RawURLEncoding.EncodeToString(text)
}

// FindToken returns the first word of FormatToken in a text. The word may be broken into lines,
// quoted as in a reply, or stand within a command or a letter. It must end within the first MiB.
func FindToken[T any](text string) (token T, found bool) {
	const start = "eyJ" // {" and a letter
	text = strings.Map(func(r rune) rune {
		if 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || r == '-' || r == '_' {
			return r
		}
		return -1
	}, text[:min(len(text), tokenTextMax)])
	for range tokenStartsMax {
		at := strings.Index(text, start)
		if at < 0 {
			break
		}
		var candidate T
		// The decoder stops at the closing brace, so what follows the word doesn't matter.
		if json.NewDecoder(base64.NewDecoder(base64.RawURLEncoding, strings.NewReader(text[at:]))).Decode(&candidate) == nil {
			return candidate, true
		}
		text = text[at+len(start):]
	}
	return token, false
}
