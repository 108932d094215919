package command_test

import (
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/command"
)

// eachCommand calls visit with every command and group, and with the words that name it.
func eachCommand(words []string, commands []*cli.Command, visit func(words []string, c *cli.Command)) {
	for _, c := range commands {
		here := append(slices.Clone(words), c.Name)
		visit(here, c)
		eachCommand(here, c.Subcommands, visit)
	}
}

func TestNoCommandSucceedsWithoutItsWork(t *testing.T) {
	s := newScript(t)
	t.Setenv("NOMAD_ADDR", s.url)
	eachCommand(nil, command.App(s.deps(io.Discard, io.Discard)).Commands, func(words []string, c *cli.Command) {
		name := strings.Join(words, " ")
		mistakes := []string{"-v " + name, "--version " + name, name + " -h host"}
		if !c.SkipFlagParsing {
			mistakes = append(mistakes, name+" -v", name+" --version", name+" -v a:/b x", name+" --version 3", name+" -h=host", name+" --no-such-flag")
		}
		if len(c.Subcommands) > 0 {
			mistakes = append(mistakes, name, name+" nothing", name+" help", name+" nothing --help")
		}
		if !c.SkipFlagParsing && !strings.Contains(c.ArgsUsage, "…") {
			mistakes = append(mistakes, name+" a b c d")
		}
		if name == "__complete" {
			return // its arguments are a command line that is still being typed
		}
		for _, line := range mistakes {
			stdout, stderr, code := s.exec(strings.Fields("joule " + line))
			if calls := s.server.Calls(); code != 2 || stdout != "" || len(calls) > 0 {
				t.Errorf("joule %s: got exit code %d, %d requests, %.40q and %q, want only exit code 2", line, code, len(calls), stdout, stderr)
			}
		}
		for _, line := range []string{name + " --help", name + " -h", "help " + name, "-h " + name} {
			stdout, _, code := s.exec(strings.Fields("joule " + line))
			if name != "errors" && (code != 0 || !strings.Contains(stdout, name)) {
				t.Errorf("joule %s: got exit code %d and %.40q, want its help", line, code, stdout)
			}
		}
	})
}

func TestVersionStandsAlone(t *testing.T) {
	for line, want := range map[string]int{"-v": 0, "--version": 0, "-version": 0, "-o json --version": 0, "-v nothing": 2, "-v -- status": 2} {
		stdout, _, code := newScript(t).exec(strings.Fields("joule " + line))
		if code != want || (stdout == "joule version v1.2.3\n") != (want == 0) {
			t.Errorf("joule %s: got exit code %d and %q, want %d", line, code, stdout, want)
		}
	}
}

func TestHabitsOfOtherProgramsGetOurSpelling(t *testing.T) {
	s := newScript(t)
	t.Setenv("NOMAD_ADDR", s.url)
	for line, want := range map[string]string{
		"run -v ./d:/data img false":       "--in DIR",
		"run --volume ./d:/data img":       "--in DIR",
		"deploy -v data:/data img":         "--volume NAME:/PATH",
		"run -it img sh":                   "joule exec NAME",
		"run -i -t img sh":                 "joule exec NAME",
		"run --rm -it img":                 "always removed",
		"run -d img":                       "--detach",
		"run -e A=1 img":                   "--env NAME=VALUE",
		"run -p8080:80 img":                "joule forward",
		"deploy -p 80:80 img":              "--port",
		"run -w /src img":                  "cd DIR",
		"run -h db img":                    "--name",
		"run --gpus all img":               "a count",
		"run --cpus=2 img":                 "4cores",
		"ps -a":                            "joule runs",
		"kill train":                       "joule stop",
		"volume ls":                        "list",
		"secret rm token":                  "remove",
		"sbatch --time 2d job.sh":          "joule run",
		"queue -u me":                      "joule runs",
		"cancel 7":                         "joule stop",
		"run --time 2d img":                "--time-limit",
		"run --time-limit 1-00:00:00 img":  "1d12h",
		"run --gres=gpu:2 img":             "--gpus",
		"run --mem=4G img":                 "--memory",
		"run -c4 img":                      "--cpu",
		"run --array 1-9 img":              "joule map",
		"get pods -n prod":                 "joule apps",
		"-n prod get pods":                 "--customer",
		"describe pod shop":                "joule apps NAME",
		"delete pod shop":                  "joule stop",
		"apply -f shop.yaml":               "joule deploy",
		"apps -n prod":                     "--customer",
		"exec -it shop -- sh":              "leave it out",
		"exec shop -it -- sh":              "leave it out",
		"scale shop --replicas=3":          "--min",
		"bill --customer acme":             "first argument",
		"rollback shop --version 3":        "joule rollback --help",
		"login --ssh-key /nowhere/file":    "URL: missing",
		"login --token-file /nowhere/file": "URL: missing",
	} {
		stdout, stderr, code := s.exec(strings.Fields("joule " + line))
		if code != 2 || stdout != "" || !strings.Contains(stderr, want) {
			t.Errorf("joule %s: got exit code %d and %q, want 2 and %q", line, code, stdout+stderr, want)
		}
	}
}
