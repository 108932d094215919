package nomadguard

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/hashicorp/hcl"
)

// dirs are where a Nomad client keeps its things.
type dirs struct {
	alloc, state string // they have no links in their paths
	cniPath      string // a list of directories with CNI's plugins
}

// dirSettings are the settings that decide a client's dirs. Nomad's agent reads version 1 of HCL, and JSON.
type dirSettings struct {
	DataDir string `hcl:"data_dir"`
	Client  struct {
		AllocDir string `hcl:"alloc_dir"`
		StateDir string `hcl:"state_dir"`
		CNIPath  string `hcl:"cni_path"`
	} `hcl:"client"`
}

// override takes the settings that later has.
func (s *dirSettings) override(later dirSettings) {
	s.DataDir = cmp.Or(later.DataDir, s.DataDir)
	s.Client.AllocDir = cmp.Or(later.Client.AllocDir, s.Client.AllocDir)
	s.Client.StateDir = cmp.Or(later.Client.StateDir, s.Client.StateDir)
	s.Client.CNIPath = cmp.Or(later.Client.CNIPath, s.Client.CNIPath)
}

// findDirs reads the arguments of `nomad agent` and their files as Nomad does, and creates the directories.
func findDirs(args []string) (dirs, error) {
	var settings, fromFlags dirSettings
	for i, arg := range args {
		name, value, hasValue := strings.Cut(arg, "=")
		if !hasValue && i+1 < len(args) {
			value = args[i+1]
		}
		switch strings.Replace(name, "--", "-", 1) {
		case "-data-dir":
			fromFlags.DataDir = value
		case "-alloc-dir":
			fromFlags.Client.AllocDir = value
		case "-state-dir":
			fromFlags.Client.StateDir = value
		case "-config":
			if err := settings.read(value); err != nil {
				return dirs{}, err
			}
		}
	}
	settings.override(fromFlags)
	if settings.DataDir == "" && (settings.Client.AllocDir == "" || settings.Client.StateDir == "") {
		return dirs{}, errors.New("it has no data_dir")
	}
	alloc, allocErr := makeDir(cmp.Or(settings.Client.AllocDir, filepath.Join(settings.DataDir, "alloc")), 0o711)
	state, stateErr := makeDir(cmp.Or(settings.Client.StateDir, filepath.Join(settings.DataDir, "client")), 0o700)
	return dirs{alloc: alloc, state: state, cniPath: cmp.Or(settings.Client.CNIPath, "/opt/cni/bin")}, errors.Join(allocErr, stateErr)
}

// read takes the settings from a file, or from a directory's files in the order of their names.
func (s *dirSettings) read(path string) error {
	entries, err := os.ReadDir(path)
	if err != nil {
		return s.readFile(path)
	}
	for _, entry := range entries {
		name := entry.Name()
		isConfig := strings.HasSuffix(name, ".hcl") || strings.HasSuffix(name, ".json")
		if entry.IsDir() || !isConfig || strings.HasPrefix(name, ".#") {
			continue
		}
		if err := s.readFile(filepath.Join(path, name)); err != nil {
			return err
		}
	}
	return nil
}

func (s *dirSettings) readFile(path string) error {
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	var inFile dirSettings
	if err := hcl.Unmarshal(text, &inFile); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	s.override(inFile)
	return nil
}

// makeDir returns the directory's absolute path without links.
func makeDir(dir string, mode os.FileMode) (string, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(dir, mode); err != nil {
		return "", err
	}
	return filepath.EvalSymlinks(dir)
}
