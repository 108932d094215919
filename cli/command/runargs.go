package command

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
)

// afterImage reads the words that follow the image of `joule run`. joule's own flags may come
// first; the command begins at the first other word, and is passed on untouched.
//
// Scripts also write `IMAGE ls -- -la`. So if no foreign flag comes before the first "--", that
// "--" and the flags before it are joule's, as in every other command.
func (a *arranger) afterImage(words []string) {
	dashes := a.reachesDashes(words)
	for len(words) > 0 {
		switch word := words[0]; {
		case word == "--":
			a.rest = append(a.rest, words[1:]...)
			return
		case a.ownFlag(word) > 0, word == "--help", word == "-h" && len(words) == 1:
			words = a.flag(word, words[1:])
		case isFlag(word) && len(a.rest) == 1 && (a.path[0] == "exec" || a.path[0] == "ssh"):
			words = a.flag(word, words[1:]) // these two have no entrypoint that could take it
		case dashes:
			a.rest, words = append(a.rest, word), words[1:]
		default:
			a.rest = append(a.rest, words...)
			return
		}
	}
}

// reachesDashes reports whether "--" comes before any flag that isn't joule's.
func (a *arranger) reachesDashes(words []string) bool {
	for i := 0; i < len(words); i += max(1, a.ownFlag(words[i])) {
		if isFlag(words[i]) && a.ownFlag(words[i]) == 0 {
			return words[i] == "--"
		}
	}
	return false
}

// ownFlag returns how many words a joule flag occupies with its value, or 0 for any other
// word. Single letters and --version are left to the image's entrypoint.
func (a *arranger) ownFlag(word string) int {
	name, _, joined := strings.Cut(strings.TrimLeft(word, "-"), "=")
	f, ok := find(slices.Concat(a.flags, a.globalFlags), name).(cli.DocGenerationFlag)
	switch {
	case !ok || !isFlag(word) || len(name) == 1 || name == "help":
		return 0
	case f.TakesValue() && !joined:
		return 2
	}
	return 1
}
