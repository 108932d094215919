package app

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"
)

var (
	envFileName = regexp.MustCompile(`(?i)^\.env(\..*|rc)?$|\.env$`)
	sampleName  = regexp.MustCompile(`(?i)example|sample|template|dist`)
	copyLine    = regexp.MustCompile(`(?im)^\s*(?:COPY|ADD)\s+(.*)$`)
)

// privateFiles returns the first .env files and .git directories that a Dockerfile copies from its build context.
func privateFiles(dir, file string) (found []string) {
	const shownMax = 5
	candidates, _ := findPrivate(dir, ignoreRules(dir, file))
	copied := copiedPaths(file)
	for _, name := range candidates {
		isCopied, _ := patternmatcher.MatchesOrParentMatches(name, copied)
		if isCopied && len(found) < shownMax {
			found = append(found, name)
		}
	}
	return found
}

// PrivateFiles returns the .env files and .git directories below dir as slash paths, divided by whether its
// .dockerignore lists them.
func PrivateFiles(dir string) (unlisted, ignored []string) {
	return findPrivate(dir, ignoreRules(dir, filepath.Join(dir, "Dockerfile")))
}

func findPrivate(dir string, rules []string) (unlisted, ignored []string) {
	top := dir + string(filepath.Separator)                                           // follows dir if that is a link
	_ = filepath.WalkDir(top, func(path string, entry fs.DirEntry, err error) error { // whatever copies the files reports what can't be read
		if err != nil {
			return fs.SkipDir
		}
		if path == top {
			return nil
		}
		name, _ := filepath.Rel(dir, path)
		isGit := entry.Name() == ".git"
		if isGit || !entry.IsDir() && envFileName.MatchString(entry.Name()) && !sampleName.MatchString(entry.Name()) {
			isIgnored, _ := patternmatcher.MatchesOrParentMatches(name, rules)
			if isIgnored {
				ignored = append(ignored, filepath.ToSlash(name))
			} else {
				unlisted = append(unlisted, filepath.ToSlash(name))
			}
		}
		if entry.IsDir() && (isGit || entry.Name() == "node_modules") {
			return fs.SkipDir
		}
		return nil
	})
	return unlisted, ignored
}

func ignoreRules(dir, file string) []string {
	for _, path := range []string{file + ".dockerignore", filepath.Join(dir, ".containerignore"), filepath.Join(dir, ".dockerignore")} {
		if text, err := os.ReadFile(path); err == nil {
			rules, _ := ignorefile.ReadAll(strings.NewReader(string(text)))
			return rules
		}
	}
	return nil
}

// copiedPaths returns the sources of a Dockerfile's COPY and ADD steps as patterns.
func copiedPaths(file string) (patterns []string) {
	text, _ := os.ReadFile(file)
	joined := strings.NewReplacer("\\\r\n", " ", "\\\n", " ").Replace(string(text))
	for _, step := range copyLine.FindAllStringSubmatch(joined, -1) {
		words := strings.FieldsFunc(step[1], func(r rune) bool { return strings.ContainsRune(" \t\r\",[]", r) })
		words = slices.DeleteFunc(words, func(word string) bool { return strings.HasPrefix(word, "--") })
		if strings.Contains(step[1], "--from=") || len(words) == 0 {
			continue
		}
		for _, source := range words[:len(words)-1] {
			source = filepath.Clean("./" + source)
			if source == "." || strings.Contains(source, "$") {
				source = "*"
			}
			patterns = append(patterns, source)
		}
	}
	return patterns
}
