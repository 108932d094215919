package apps

import (
	"errors"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/moby/patternmatcher"

	"github.com/joulecloud/joule/cli/app"
	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/internal/filetree"
	"github.com/joulecloud/joule/settlement/textfile"
)

const ignoreFile = ".jouleignore"

// chosenFiles is what a user should know of a directory that is about to travel.
type chosenFiles struct {
	omitted      []string // a directory stands for its content
	environments []string
	leaving      []string // links that lead out
	special      []string
	err          error // of the walk
}

// readIgnoreFile returns which names a directory's .jouleignore lists. As in .gitignore, a pattern without a slash
// before its end matches at any depth.
func readIgnoreFile(dir string) (isIgnored func(name string) bool, _ error) {
	text, err := textfile.Read(filepath.Join(dir, ignoreFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, frame.Invalidf("", "%s: %v", ignoreFile, err)
	}
	var patterns []string
	for line := range strings.Lines(string(text)) {
		pattern, isException := strings.CutPrefix(strings.TrimSpace(line), "!")
		if pattern == "" || pattern[0] == '#' {
			continue
		}
		if !strings.Contains(strings.TrimSuffix(pattern, "/"), "/") {
			pattern = "**/" + pattern
		}
		pattern = strings.ReplaceAll(path.Clean("./"+pattern), "[!", "[^")
		if _, err := patternmatcher.MatchesOrParentMatches("name", []string{pattern}); err != nil {
			return nil, frame.Invalidf("", "%s: %q: %v", ignoreFile, frame.Short(strings.TrimSpace(line)), err)
		}
		if isException {
			pattern = "!" + pattern
		}
		patterns = append(patterns, pattern)
	}
	matcher, err := patternmatcher.New(patterns)
	return func(name string) bool {
		matches, _ := matcher.MatchesOrParentMatches(name) // each pattern has been tried
		return matches
	}, err
}

func surveyFiles(dir string, isOmitted func(name string) bool) (c chosenFiles) {
	skip := func(name string) bool {
		if isOmitted(name) {
			c.omitted = append(c.omitted, name)
			return true
		}
		info, err := os.Lstat(filepath.Join(dir, name))
		if err == nil && filetree.IsSpecial(info) {
			c.special = append(c.special, name)
		}
		return false
	}
	c.err = filetree.Walk(dir, skip, func(e filetree.Entry) error {
		if base := path.Base(e.Name); base == "pyvenv.cfg" || base == "conda-meta" {
			c.environments = append(c.environments, path.Dir(e.Name))
		}
		if e.Link != "" && !filetree.IsInner(e.Name, e.Link) {
			c.leaving = append(c.leaving, e.Name)
		}
		return nil
	})
	return c
}

// warnOfLostFiles names what the task won't get as it is.
func (c chosenFiles) warnOfLostFiles(in *frame.Invocation, label string) {
	if len(c.leaving) > 0 {
		in.Hint("%s has links that lead out of it, and their targets aren't copied: %s. `cp -RL` makes a directory with the files", label, someOf(c.leaving))
	}
	if len(c.special) > 0 {
		in.Hint("%s has sockets, pipes or devices, which aren't copied: %s", label, someOf(c.special))
	}
}

// chooseFiles returns the names in a local directory that stay on this machine, and warns of private files that don't.
// For --in, .dockerignore also keeps .env files and .git directories here, as it does for a deploy.
func chooseFiles(in *frame.Invocation, label, dir string) (omitted []string, _ error) {
	if !isDir(dir) { // a bucket, or a fault that the transfer reports
		return nil, nil
	}
	isIgnored, err := readIgnoreFile(dir)
	if err != nil {
		return nil, err
	}
	private, keptByDocker := app.PrivateFiles(dir)
	if label != "--in" {
		private, keptByDocker = append(private, keptByDocker...), nil
	}
	c := surveyFiles(dir, func(name string) bool { return isIgnored(name) || slices.Contains(keptByDocker, name) })
	if c.err != nil { // the list would lack the later names
		return nil, frame.Invalidf("", "%s %q: %v", label, dir, c.err)
	}
	if len(keptByDocker) > 0 {
		in.Hint("%s leaves out %s, as .dockerignore says", label, someOf(keptByDocker))
	}
	private = slices.DeleteFunc(private, isIgnored)
	if len(private) > 0 {
		in.Hint("%s copies %s to a stranger's host: list them in %s, and use `joule secret import`", label, someOf(private), ignoreFile)
	}
	if len(c.environments) > 0 {
		in.Hint("%s copies the virtual environment %s, which may not work on another machine: list it in %s", label, someOf(c.environments), ignoreFile)
	}
	c.warnOfLostFiles(in, label)
	return c.omitted, nil
}
