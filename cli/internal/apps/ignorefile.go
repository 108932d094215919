package apps

import (
	"errors"
	"io/fs"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/settlement/textfile"
)

const ignoreFile = ".jouleignore"

// ignoreRule is a line of a .jouleignore, which means what it would in a .gitignore.
type ignoreRule struct {
	parts       []string // of the pattern, between its slashes
	isException bool
	isForDirs   bool
}

// readIgnoreFile returns which entries a directory's .jouleignore lists. The caller leaves out their content too.
func readIgnoreFile(dir string) (isIgnored func(name string) bool, _ error) {
	text, err := textfile.Read(filepath.Join(dir, ignoreFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, frame.Invalidf("", "%s: %v", ignoreFile, err)
	}
	var rules []ignoreRule
	for line := range strings.Lines(string(text)) {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		rule, err := parseIgnoreRule(line)
		if err != nil {
			return nil, frame.Invalidf("", "%s: %q: %v", ignoreFile, frame.Short(line), err)
		}
		rules = append(rules, rule)
	}
	return func(name string) bool {
		parts := strings.Split(name, "/")
		for _, rule := range slices.Backward(rules) {
			if matchParts(rule.parts, parts) && (!rule.isForDirs || isDir(filepath.Join(dir, name))) {
				return !rule.isException
			}
		}
		return false
	}, nil
}

func parseIgnoreRule(pattern string) (rule ignoreRule, _ error) {
	pattern, rule.isException = strings.CutPrefix(pattern, "!")
	pattern, rule.isForDirs = strings.CutSuffix(pattern, "/")
	if !strings.Contains(pattern, "/") {
		pattern = "**/" + pattern
	}
	if strings.HasSuffix(pattern, "/**") { // the content, but not the directory itself
		pattern += "/*"
	}
	pattern = strings.ReplaceAll(path.Clean("./"+pattern), "[!", "[^")
	rule.parts = strings.Split(pattern, "/")
	_, err := path.Match(pattern, "")
	return rule, err
}

// matchParts lets "**" stand for any number of directories.
func matchParts(pattern, name []string) bool {
	if len(pattern) == 0 || len(name) == 0 {
		return len(pattern) == len(name)
	}
	if pattern[0] == "**" {
		return matchParts(pattern[1:], name) || matchParts(pattern, name[1:])
	}
	matches, _ := path.Match(pattern[0], name[0]) // parseIgnoreRule has checked it
	return matches && matchParts(pattern[1:], name[1:])
}
