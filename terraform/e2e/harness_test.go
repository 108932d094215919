// Package e2e applies the folder's modules and examples with OpenTofu or
// Terraform, whichever is on PATH, and tries what comes out on joule itself.
package e2e

import (
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// workspace is a directory with a configuration, and the program that applies it.
type workspace struct {
	t       *testing.T
	dir     string
	program string
	rc      string // the program's own configuration
	env     []string
}

// newWorkspace makes a directory of these files; its modules are this folder's.
func newWorkspace(t *testing.T, files map[string]string) *workspace {
	t.Helper()
	program, err := exec.LookPath("tofu")
	if err != nil {
		program, err = exec.LookPath("terraform")
	}
	if err != nil {
		t.Skip("needs tofu or terraform: make test-terraform")
	}
	w := &workspace{t: t, dir: t.TempDir(), program: program, rc: filepath.Join(t.TempDir(), "tofurc")}
	w.env = append(os.Environ(), "XDG_CACHE_HOME="+t.TempDir()) // the joule command remembers servers there
	// Whatever the user has configured, no test asks a registry.
	mirror := filepath.Join(filepath.Dir(w.rc), "mirror")
	w.write(w.rc, "provider_installation {\n  filesystem_mirror {\n    path = \""+mirror+"\"\n  }\n}\n")
	place := filepath.Join(mirror, "terraform.local", "joulecloud", "joule", "0.0.1", runtime.GOOS+"_"+runtime.GOARCH)
	if err := os.MkdirAll(place, 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(root(t, "bin", "terraform-provider-joule"), filepath.Join(place, "terraform-provider-joule")); err != nil {
		t.Fatal(err)
	}
	for name, text := range files {
		w.write(filepath.Join(w.dir, name), strings.ReplaceAll(text, "MODULES", root(t, "terraform", "modules")))
	}
	return w
}

// root is a path in the repository.
func root(t *testing.T, path ...string) string {
	t.Helper()
	dir, err := filepath.Abs(filepath.Join("..", ".."))
	if err != nil {
		t.Fatal(err)
	}
	return filepath.Join(append([]string{dir}, path...)...)
}

func (w *workspace) write(path, text string) {
	w.t.Helper()
	testkit.WriteFile(w.t, path, text)
}

// run returns the exit code and all that the program says, on one line.
func (w *workspace) run(args ...string) (int, string) {
	w.t.Helper()
	cmd := exec.Command(w.program, args...)
	cmd.Dir = w.dir
	cmd.Env = append(slices.Clone(w.env), "TF_CLI_CONFIG_FILE="+w.rc, "TF_IN_AUTOMATION=1", "TF_INPUT=0", "CHECKPOINT_DISABLE=1")
	out, err := cmd.CombinedOutput()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		w.t.Fatal(err)
	}
	// Messages are wrapped, and framed by a line at their left.
	return cmd.ProcessState.ExitCode(), strings.Join(strings.Fields(strings.ReplaceAll(string(out), "│", " ")), " ")
}

func (w *workspace) must(args ...string) {
	w.t.Helper()
	if code, out := w.run(args...); code != 0 {
		w.t.Fatalf("%s %s: exit code %d: %s", filepath.Base(w.program), strings.Join(args, " "), code, out)
	}
}

// apply applies the configuration and checks that nothing is left to do.
func (w *workspace) apply() {
	w.t.Helper()
	w.must("init", "-no-color")
	w.must("apply", "-no-color", "-auto-approve")
	w.unchanged()
}

func (w *workspace) unchanged() {
	w.t.Helper()
	if code, out := w.run("plan", "-no-color", "-detailed-exitcode"); code != 0 {
		w.t.Fatalf("a second plan: exit code %d, want 0, nothing to change: %s", code, out)
	}
}

// output reads the output of that name into v.
func (w *workspace) output(name string, v any) {
	w.t.Helper()
	cmd := exec.Command(w.program, "output", "-json", name)
	cmd.Dir = w.dir
	cmd.Env = append(slices.Clone(w.env), "TF_CLI_CONFIG_FILE="+w.rc)
	text, err := cmd.Output()
	if err != nil {
		w.t.Fatal(err)
	}
	if err := json.Unmarshal(text, v); err != nil {
		w.t.Fatal(err)
	}
}
