package demo

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// manifestFile lists, in the output directory, the files and directories that the last demo wrote.
const manifestFile = ".joule-demo"

// outputNames are all that any demo writes into the output directory.
var outputNames = []string{
	"logs", "journal", "bill.json", "failover.json", "gateway.json", "deploy.json", "database.json", "capacity.json", "capacity.svg",
	receiptFile, policyFile,
}

// clearOutput removes the last demo's files from dir. It fails if a demo would overwrite others.
func clearOutput(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("-out: %w: name a directory that you may write to", err)
	}
	text, err := os.ReadFile(filepath.Join(dir, manifestFile))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("-out: %w", err)
	}
	written := strings.Split(string(text), "\n")
	present, err := listOutput(dir)
	if err != nil {
		return fmt.Errorf("-out: %w", err)
	}
	for _, name := range present {
		if !slices.Contains(written, name) {
			return fmt.Errorf("-out: the last demo didn't write %s, which is in the way: move it, or name another directory", filepath.Join(dir, name))
		}
	}
	for _, name := range slices.Backward(present) {
		if err := os.Remove(filepath.Join(dir, name)); err != nil {
			return fmt.Errorf("-out: %w: name a directory that you may write to", err)
		}
	}
	if err := recordOutput(dir); err != nil {
		return fmt.Errorf("-out: %w: name a directory that you may write to", err)
	}
	return nil
}

// recordOutput writes the manifest.
func recordOutput(dir string) error {
	names, err := listOutput(dir)
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, manifestFile), []byte(strings.Join(names, "\n")), 0o644)
}

// listOutput returns the outputNames in dir and everything below them, parents first. It follows no links.
func listOutput(dir string) ([]string, error) {
	var names []string
	for _, top := range outputNames {
		err := filepath.WalkDir(filepath.Join(dir, top), func(path string, _ fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			name, err := filepath.Rel(dir, path)
			names = append(names, name)
			return err
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
	}
	return names, nil
}
