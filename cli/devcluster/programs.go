package devcluster

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"

	"github.com/joulecloud/joule/internal/hostneeds"
)

// Programs are the binaries that a cluster runs. Resolve makes them absolute.
type Programs struct {
	Joule     string
	Shim      string
	PluginDir string // holds nomad-driver-joule and nothing else; "": the cluster makes one, of Plugin
	Plugin    string // nomad-driver-joule
	Nomad     string
	Runtime   string // runc; "" after Resolve: there is none

	Runner  string // "container" or "process"; "": containers where they work
	Reduced string // why tasks run as plain processes; "": they run in containers. See Supervise
}

// The values of Programs.Runner.
const (
	runnerContainer = "container"
	runnerProcess   = "process"
)

// Flags adds one flag per program; the defaults fit a checkout after make.
func (p *Programs) Flags(fs *flag.FlagSet) {
	fs.StringVar(&p.Joule, "joule", "", "joule binary (default: this one)")
	fs.StringVar(&p.Shim, "shim", "", "joule-shim binary (default: beside joule)")
	fs.StringVar(&p.PluginDir, "plugin-dir", "", "directory with nomad-driver-joule and nothing else (default: plugins beside joule, or nomad-driver-joule itself there)")
	fs.StringVar(&p.Nomad, "nomad", "", "nomad binary (default: on PATH, or beside joule)")
	fs.StringVar(&p.Runtime, "runc", "", "runc binary (default: on PATH, or beside joule)")
	fs.Func("runner", "task runner `mode`: container, or process for no isolation (default: container if available)", func(word string) error {
		if word != runnerContainer && word != runnerProcess {
			return errors.New("must be container or process")
		}
		p.Runner = word
		return nil
	})
}

// Resolve fills the defaults in and makes every path absolute.
func (p *Programs) Resolve() error {
	var err error
	if p.Joule == "" {
		if p.Joule, err = os.Executable(); err != nil {
			return err
		}
	}
	beside := filepath.Dir(p.Joule)
	if p.Shim == "" {
		p.Shim = filepath.Join(beside, "joule-shim")
	}
	if p.PluginDir == "" {
		p.PluginDir = filepath.Join(beside, "plugins")
		// All in one directory is how they are installed.
		if plugin := filepath.Join(beside, pluginName); isFile(plugin) && !isFile(filepath.Join(p.PluginDir, pluginName)) {
			p.PluginDir, p.Plugin = "", plugin
		}
	}
	if p.Nomad == "" {
		if p.Nomad, err = findProgram("nomad", beside); err != nil {
			return errors.New("-nomad: no nomad on PATH: use the release's archive joule-demo, which has every program, or install Nomad 1.6 or newer (`make tools` in Joule's source)")
		}
	}
	if p.Runtime == "" {
		p.Runtime, _ = findProgram("runc", beside) // without it, tasks run as plain processes
	}
	if p.Runtime == "" && isFile(hostneeds.PackagedRunc) {
		p.Runtime = hostneeds.PackagedRunc
	}
	for _, f := range []struct {
		flag string
		path *string
	}{{"-joule", &p.Joule}, {"-shim", &p.Shim}, {"-plugin-dir", &p.PluginDir}, {"-plugin-dir", &p.Plugin}, {"-nomad", &p.Nomad}, {"-runc", &p.Runtime}} {
		if *f.path == "" {
			continue // see PluginDir and Runtime
		}
		if *f.path, err = filepath.Abs(*f.path); err != nil {
			return err
		}
		if _, err := os.Stat(*f.path); err != nil {
			return fmt.Errorf("%s: %w", f.flag, err)
		}
	}
	_, err = p.NomadVersion()
	return err
}

// findProgram looks on PATH, and then in a directory, such as that of the release's archive.
func findProgram(name, dir string) (string, error) {
	if path, err := exec.LookPath(name); err == nil {
		return path, nil
	}
	return exec.LookPath(dir + "/" + name)
}

// The oldest Nomad whose agents and API have what is asked of them here.
const (
	nomadMajor = 1
	nomadMinor = 6
)

var nomadVersion = regexp.MustCompile(`(?m)^Nomad v(([0-9]+)\.([0-9]+)[^ \n]*)`)

// NomadVersion asks the nomad program for its version, as "1.11.2". It is an error that
// it is too old.
func (p *Programs) NomadVersion() (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), stepLimit)
	defer cancel()
	out, err := exec.CommandContext(ctx, p.Nomad, "version").Output()
	if err != nil {
		return "", fmt.Errorf("-nomad: %s version: %w", p.Nomad, err)
	}
	m := nomadVersion.FindSubmatch(out)
	if m == nil {
		return "", fmt.Errorf("-nomad: %s is not Nomad: its version is %q", p.Nomad, out)
	}
	major, _ := strconv.Atoi(string(m[2])) // both are digits, and beyond what an int holds is new
	minor, _ := strconv.Atoi(string(m[3]))
	if major < nomadMajor || major == nomadMajor && minor < nomadMinor {
		return "", fmt.Errorf("-nomad: %s is version %s, but %d.%d or newer is required", p.Nomad, m[1], nomadMajor, nomadMinor)
	}
	return string(m[1]), nil
}

const pluginName = "nomad-driver-joule"

func isFile(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}
