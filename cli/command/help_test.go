package command_test

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/joulecloud/joule/cli/command"
)

func printed(t *testing.T, args ...string) string {
	t.Helper()
	var out bytes.Buffer
	if code := command.Main(t.Context(), newScript(t).deps(&out, io.Discard), append([]string{"joule"}, args...)); code != 0 {
		t.Fatalf("joule %q: exit code %d", args, code)
	}
	return out.String()
}

func TestHelpFindsEveryCommand(t *testing.T) {
	if lines := strings.Count(printed(t), "\n"); lines > 25 {
		t.Errorf("a bare joule prints %d lines, want at most 25", lines)
	}
	help := printed(t, "--help")
	if groups := strings.Count(help, "   Example: joule"); groups > 6 {
		t.Errorf("--help has %d groups, want at most 6", groups)
	}
	for _, c := range command.App(newScript(t).deps(io.Discard, io.Discard)).Commands {
		if listed := strings.Contains(help, "\n   "+c.Name+" "); listed == c.Hidden {
			t.Errorf("%s: listed in --help: %t, hidden: %t", c.Name, listed, c.Hidden)
		}
	}
}

func TestCompletion(t *testing.T) {
	for typed, want := range map[string]string{
		"lo":                "login logout logs",
		"-o json host inv":  "invitation",
		"deploy img --gp":   "--gpu --gpu-memory --gpus",
		"bill --output ":    "",
		"run --in ":         "",
		"secret set name x": "",
	} {
		got := printed(t, append([]string{"__complete"}, strings.Split(typed, " ")...)...)
		if strings.Join(strings.Fields(got), " ") != want {
			t.Errorf("%q: got %q, want %q", typed, got, want)
		}
	}
}

// Each shell loads its script, and passes the typed words on.
func TestCompletionScripts(t *testing.T) {
	for shell, try := range map[string]string{
		"bash": `source script; COMP_WORDS=(joule host dr); COMP_CWORD=2; _joule; echo "${COMPREPLY[@]}"`,
		"zsh":  `compdef() {}; compadd() { echo ${(P)2} }; source ./script; words=(joule host dr); CURRENT=3; _joule`,
		"fish": `source script; complete -C 'joule host dr'`,
	} {
		t.Run(shell, func(t *testing.T) {
			if _, err := exec.LookPath(shell); err != nil {
				t.Skip("needs " + shell)
			}
			dir := t.TempDir()
			for name, text := range map[string]string{"script": printed(t, "completion", shell), "joule": "#!/bin/sh\n[ \"$*\" = '__complete host dr' ] && echo drain\n"} {
				if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o755); err != nil {
					t.Fatal(err)
				}
			}
			cmd := exec.CommandContext(t.Context(), shell, "-c", try)
			cmd.Dir, cmd.Env = dir, []string{"HOME=" + dir, "PATH=" + dir + ":" + os.Getenv("PATH")}
			if out, err := cmd.CombinedOutput(); err != nil || strings.TrimSpace(string(out)) != "drain" {
				t.Errorf("got %q, %v", out, err)
			}
		})
	}
}
