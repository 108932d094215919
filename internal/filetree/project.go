package filetree

import (
	"os"
	"path/filepath"
	"regexp"
)

// notInProject matches hidden entries, and those that change while a map runs, which would keep it from resuming.
var notInProject = regexp.MustCompile(`^\.|(\.ipynb|\.log|nohup\.out)$`)

// ProjectFiles returns the names of the files that the Python library's project= sends. A link to a file counts as a file.
func ProjectFiles(dir string, isIgnored func(name string) bool) (names []string, _ error) {
	skip := func(name string) bool {
		return isIgnored(name) || notInProject.MatchString(filepath.Base(name)) || isGenerated(filepath.Join(dir, name))
	}
	err := Walk(dir, skip, func(e Entry) error {
		if info, err := os.Stat(e.Path); err == nil && info.Mode().IsRegular() {
			names = append(names, e.Name)
		}
		return nil
	})
	return names, err
}

// isGenerated reports whether a path is a directory with a cache or a virtual environment.
func isGenerated(path string) bool {
	info, err := os.Stat(path)
	if err != nil || !info.IsDir() {
		return false
	}
	_, venvErr := os.Stat(filepath.Join(path, "pyvenv.cfg"))
	_, condaErr := os.Stat(filepath.Join(path, "conda-meta"))
	return venvErr == nil || condaErr == nil || info.Name() == "__pycache__" || info.Name() == "node_modules"
}
