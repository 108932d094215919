package command_test

import (
	"fmt"
	"io"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/mattn/go-shellwords"
	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/cli/manual"
	"github.com/joulecloud/joule/internal/testkit"
)

var (
	codeBlock      = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```$")
	commandInBlock = regexp.MustCompile(`(?m)(?:^|[$|;&] |\() *(?:sudo |\w+=\S+ )*(?:\./|bin/)?(joule .*)`)
	commandInText  = regexp.MustCompile("`(?:sudo )?(joule\\s[^`]+)`")
	// noCommand matches diagrams, HCL, placeholders and the prefixes of signed data.
	noCommand = regexp.MustCompile(`^joule (CLI,|= |(--output \w+ )?COMMAND|(path|seal|usage batch) v\d)|──`)
	// notForJoule matches comments and the shell's substitutions.
	notForJoule = regexp.MustCompile(`\s#\s.*|\$\([^)]*\)|\)"?$`)
)

// parseExample gives a command line to the real parser, and runs nothing. A command that is only mentioned in a
// sentence may lack arguments and values.
func parseExample(deps command.Deps, line string, isWhole bool) error {
	line = notForJoule.ReplaceAllStringFunc(line, func(text string) string {
		if strings.HasPrefix(text, "$") {
			return "VALUE"
		}
		return ""
	})
	words, err := shellwords.Parse(line) // up to a pipe or a redirection
	if err != nil {
		return err
	}
	app := command.App(deps)
	replaceActions(app.Commands, isWhole)
	app.Setup()
	err = app.Run(command.Arrange(app, words))
	if !isWhole && strings.Contains(fmt.Sprint(err), "needs a") {
		return nil
	}
	return err
}

func replaceActions(commands []*cli.Command, isWhole bool) {
	for _, cmd := range commands {
		replaceActions(cmd.Subcommands, isWhole)
		cmd.Action = func(c *cli.Context) error {
			isGroup := len(cmd.Subcommands) > 0 && cmd.ArgsUsage == ""
			if isGroup && c.Args().Present() {
				return fmt.Errorf("there is no command %q", c.Args().First())
			}
			if !isWhole || cmd.SkipFlagParsing {
				return nil
			}
			return checkWhole(c)
		}
	}
}

func checkWhole(c *cli.Context) error {
	for _, f := range c.Command.Flags {
		if strings.HasSuffix(f.(cli.DocGenerationFlag).GetUsage(), "(required)") && !c.IsSet(f.Names()[0]) {
			return fmt.Errorf("--%s is missing", f.Names()[0])
		}
	}
	usage := c.Command.ArgsUsage
	most := len(strings.Fields(usage))
	if c.NArg() < most-strings.Count(usage, "[") || c.NArg() > most && !strings.Contains(usage, "…") {
		return fmt.Errorf("got the arguments %q, want %q", c.Args().Slice(), usage)
	}
	return nil
}

func TestWrongExamplesAreFound(t *testing.T) {
	deps := newScript(t).deps(io.Discard, io.Discard)
	for _, line := range []string{"joule policy stake --base 0 --factor 1", "joule runn x", "joule volume lst", "joule deploy --gpu-count 2", "joule wait", "joule wait a b"} {
		if parseExample(deps, line, true) == nil {
			t.Errorf("%q is accepted", line)
		}
	}
}

func TestEveryCommandOfTheManualParses(t *testing.T) {
	deps := newScript(t).deps(io.Discard, io.Discard)
	counts := map[bool]int{}
	check := func(page string, found [][]string, isWhole bool) {
		for _, m := range found {
			if noCommand.MatchString(m[1]) {
				continue
			}
			counts[isWhole]++
			if err := parseExample(deps, m[1], isWhole); err != nil {
				t.Errorf("%s: %s: %v", page, m[1], err)
			}
		}
	}
	// Listing the top directory would void Go's cached result after every build.
	for _, pattern := range []string{"README.md", "ARCHITECTURE.md", "jobs/*.md", "terraform/*.md", "docs/*.md", "docs/*/*.md", "docs/*/*/*.md"} {
		for _, page := range testkit.Must(fs.Glob(os.DirFS("../.."), pattern)) {
			if strings.HasSuffix(page, "-commands.md") { // it is generated from the parser
				continue
			}
			text := strings.ReplaceAll(manual.Page(t, page), "\\\n", " ")
			for _, block := range codeBlock.FindAllStringSubmatch(text, -1) {
				check(page, commandInBlock.FindAllStringSubmatch(block[2], -1), true)
			}
			check(page, commandInText.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1), false)
		}
	}
	t.Logf("%d commands in blocks, %d in sentences", counts[true], counts[false])
	if counts[true] < 100 || counts[false] < 100 {
		t.Error("the patterns miss the manual's commands")
	}
}
