package gpukit

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/joulecloud/joule/internal/testkit"
)

// What a person starts, as an unpacked kit has it, from another folder.
func TestRunScript(t *testing.T) {
	testkit.Slow(t)
	t.Parallel()
	r := newRig(t, false)
	build := exec.Command("go", "build", "-o", r.dir, "../joule-gpu-kit")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build joule-gpu-kit: %v\n%s", err, out)
	}
	script, err := os.ReadFile("files/run.sh")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(r.dir, "run.sh"), script, 0o755); err != nil {
		t.Fatal(err)
	}
	r.file("ARCH", runtime.GOARCH)
	out := t.TempDir()
	run := func(args ...string) (int, string) {
		cmd := exec.Command(filepath.Join(r.dir, "run.sh"), args...)
		cmd.Dir = out
		cmd.Env = append(os.Environ(), "LD_LIBRARY_PATH="+r.dir+":"+filepath.Dir(r.stub.Path), "PATH="+r.dir+":"+os.Getenv("PATH"))
		said, err := cmd.CombinedOutput()
		if cmd.ProcessState == nil {
			t.Fatal(err)
		}
		t.Logf("%s", said)
		return cmd.ProcessState.ExitCode(), string(said)
	}
	var code int
	var said string
	r.while(func() { code, said = run(".", "-window", "4s") })
	var report Report
	data, err := os.ReadFile(filepath.Join(out, "report.json"))
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal(data, &report); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(filepath.Join(out, "report.txt"))
	if err != nil || !strings.Contains(said, string(text)) {
		t.Errorf("report.txt isn't what was printed: %v", err)
	}
	// This machine may have specs of its own, or none.
	got := verdicts(&report)
	if code != report.ExitCode() || got["busy, % of the time / the load"] != OK || got["energy, J / nvidia-smi's power over the time"] != OK {
		t.Errorf("got exit code %d, %v", code, got)
	}

	if code, said := run("not/there"); code != ExitNothing || !strings.Contains(said, "can't be written to not/there") {
		t.Errorf("without the directory: got %d, %s", code, said)
	}
	r.file("ARCH", "s390x")
	if code, said := run("."); code != ExitNothing || !strings.Contains(said, "for s390x") {
		t.Errorf("on another processor: got %d, %s", code, said)
	}
}
