package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/tools/longtest"
)

// The main job runs far from any checkout, however the programs were installed, with
// Nomad and a runtime on PATH.
func TestInstalledPrograms(t *testing.T) {
	besideOthers(t)
	p := programsOrSkip(t)
	root, err := moduleRoot()
	if err != nil {
		t.Fatal(err)
	}
	others := t.TempDir()
	for name, path := range map[string]string{"nomad": p.Nomad, "runc": p.Runtime} {
		if err := os.Symlink(path, filepath.Join(others, name)); err != nil {
			t.Fatal(err)
		}
	}
	for name, install := range map[string]func(t *testing.T, root string) (bin string){
		"go install":   goInstall,
		"make install": makeInstall,
		"package": func(t *testing.T, _ string) string {
			d := newDebian(t)
			d.dpkg("-i", buildPackage(t, packageNeeds(t), "bin", "0.1.0"))
			return d.path("usr/bin")
		},
	} {
		t.Run(name, func(t *testing.T) {
			bin, out := install(t, root), t.TempDir()
			cmd := exec.CommandContext(t.Context(), filepath.Join(bin, "joule"), "demo", "-crowd", "0.2s", "-datacenter", "0.3s", "-out", filepath.Join(out, "demo"))
			cmd.Dir = out
			cmd.Env = append(os.Environ(), "PATH="+others+":"+os.Getenv("PATH"))
			b, err := cmd.CombinedOutput()
			if err != nil || !strings.Contains(string(b), "every balance was recomputed") {
				t.Errorf("%s: %v\n%s", cmd, err, b)
			}
		})
	}
}

// goInstall installs the checked-out commit as `go install` does from a git server.
func goInstall(t *testing.T, root string) (bin string) {
	longtest.Only(t) // it compiles the whole module again
	git := func(args ...string) string {
		t.Helper()
		out, err := exec.CommandContext(t.Context(), "git", args...).CombinedOutput()
		if err != nil {
			t.Skipf("needs a git checkout: %v: %s", err, out)
		}
		return strings.TrimSpace(string(out))
	}
	repository, commit := filepath.Join(t.TempDir(), "joule.git"), git("-C", root, "rev-parse", "HEAD")
	git("clone", "--quiet", "--bare", root, repository)
	bin = t.TempDir()
	const module = "github.com/joulecloud/joule/"
	cmd := exec.CommandContext(t.Context(), "go", "install", "-modcacherw", module+"cli/joule@"+commit, module+"driver/joule-shim@"+commit, module+"driver/nomad-driver-joule@"+commit)
	cmd.Dir = bin
	cmd.Env = append(os.Environ(), "GOBIN="+bin, "GOPRIVATE=github.com/joulecloud", "CGO_ENABLED=0",
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+repository+".insteadOf", "GIT_CONFIG_VALUE_0=https://github.com/joulecloud/joule")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	// Each commit would stay in the module cache.
	cache, err := exec.CommandContext(t.Context(), "go", "env", "GOMODCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, dir := range []string{"github.com/joulecloud", "cache/download/github.com/joulecloud"} {
		if err := os.RemoveAll(filepath.Join(strings.TrimSpace(string(cache)), dir)); err != nil {
			t.Error(err)
		}
	}
	return bin
}

func makeInstall(t *testing.T, root string) (bin string) {
	prefix := t.TempDir()
	cmd := exec.CommandContext(t.Context(), "make", "install", "PREFIX="+prefix)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, out)
	}
	return filepath.Join(prefix, "bin")
}
