package textfile

import (
	"strings"
	"testing"
)

func TestTokenAsPeoplePasteIt(t *testing.T) {
	type token struct{ Secret string }
	for n := range 4 { // each way in which base64 can end
		want := token{strings.Repeat("s", 1000+n)}
		word := FormatToken(want)
		broken := func(by string) string { return word[:2] + by + word[2:76] + by + word[76:] }
		for _, pasted := range []string{
			word, word + "==", " " + word + "\r\n", `"` + word + `".`, "“" + word + "”", "`" + word + "`", word + " a",
			broken("\r\n  "), "> " + broken("\n> "), broken("=\r\n"), broken(" \\\n"), broken("\u200b"), broken("\u00ad"),
			"Hey Joe, type:\n\n$ sudo joule join " + word + "\n\nRegards, Ann",
		} {
			if got, ok := FindToken[token](pasted); !ok || got != want {
				t.Errorf("%.100q: got %.20q, %v", pasted, got.Secret, ok)
			}
		}
		for end := range len(word) {
			if _, ok := FindToken[token](word[:end]); ok {
				t.Errorf("its first %d characters passed", end)
			}
		}
		if _, ok := FindToken[token](strings.ToLower(word)); ok {
			t.Error("it passed in lower case")
		}
	}
}

func TestTheSearchForATokenIsBounded(t *testing.T) {
	type secret struct{ Secret string }
	token := FormatToken(secret{"s"})
	for before, want := range map[string]bool{
		strings.Repeat("eyJ_", tokenStartsMax-1): true, strings.Repeat("eyJ_", tokenStartsMax): false,
		strings.Repeat(" ", tokenTextMax-len(token)): true, strings.Repeat(" ", tokenTextMax): false,
	} {
		if _, found := FindToken[secret](before + token); found != want {
			t.Errorf("after %d bytes such as %.8q: found is %v", len(before), before, found)
		}
	}
}
