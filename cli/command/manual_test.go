package command_test

import (
	"io"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/command"
	"github.com/joulecloud/joule/cli/manual"
)

// manuals says on which page a command is, by the longest prefix of its words.
var manuals = map[string]string{
	"invite": "docs/reference/supplier-commands.md", "join": "docs/reference/supplier-commands.md", "leave": "docs/reference/supplier-commands.md",
	"": "docs/reference/operator-commands.md",

	"bill": "docs/reference/customer-commands.md", "balance": "docs/reference/customer-commands.md", "statement": "docs/reference/customer-commands.md", "budget": "docs/reference/customer-commands.md",
	"lease list": "docs/reference/customer-commands.md", "lease explain": "docs/reference/customer-commands.md", "lease top-up": "docs/reference/customer-commands.md", "rate show": "docs/reference/customer-commands.md",
	"pool": "docs/reference/customer-commands.md", "service": "docs/reference/customer-commands.md", "run": "docs/reference/customer-commands.md",
	"withdraw request": "docs/reference/customer-commands.md", "withdraw list": "docs/reference/customer-commands.md", "withdraw cancel": "docs/reference/customer-commands.md", "withdraw address": "docs/reference/customer-commands.md", "notify": "docs/reference/customer-commands.md",

	"receipt": "docs/reference/customer-commands.md", "verify": "docs/reference/customer-commands.md",

	"spend": "docs/reference/customer-commands.md", "invoice": "docs/reference/customer-commands.md", "earnings": "docs/reference/supplier-commands.md",
	"pay": "docs/reference/customer-commands.md", "env": "docs/reference/customer-commands.md", "whoami": "docs/reference/customer-commands.md", "version": "docs/reference/customer-commands.md", "completion": "docs/reference/customer-commands.md",

	"deploy": "docs/reference/customer-commands.md", "apps": "docs/reference/customer-commands.md", "logs": "docs/reference/customer-commands.md", "top": "docs/reference/customer-commands.md", "scale": "docs/reference/customer-commands.md",
	"db": "docs/reference/customer-commands.md", "exec": "docs/reference/customer-commands.md", "releases": "docs/reference/customer-commands.md",
	"rollback": "docs/reference/customer-commands.md", "stop": "docs/reference/customer-commands.md", "secret": "docs/reference/customer-commands.md", "key": "docs/reference/customer-commands.md", "map": "docs/reference/customer-commands.md", "market": "docs/reference/customer-commands.md", "estimate": "docs/reference/customer-commands.md", "mcp": "docs/reference/customer-commands.md",

	"host": "docs/reference/supplier-commands.md", "offer": "docs/reference/supplier-commands.md", "supplier show": "docs/reference/supplier-commands.md",
	"stake add": "docs/reference/supplier-commands.md", "stake unbond": "docs/reference/supplier-commands.md", "stake show": "docs/reference/supplier-commands.md",
	"fine list": "docs/reference/supplier-commands.md", "fine show": "docs/reference/supplier-commands.md", "fine appeal": "docs/reference/supplier-commands.md",
	"pause": "docs/reference/supplier-commands.md", "resume": "docs/reference/supplier-commands.md",
	"hostd": "docs/reference/supplier-commands.md", "relay": "docs/reference/supplier-commands.md", "task": "docs/reference/supplier-commands.md", "doctor": "docs/reference/supplier-commands.md",
}

func manualOf(command string) string {
	for {
		if page, ok := manuals[command]; ok {
			return page
		}
		command = command[:max(0, strings.LastIndex(command, " "))]
	}
}

var placeholder = regexp.MustCompile("`([^`]+)`")

// synopsis is a command as it is typed: required flags, then others in brackets.
func synopsis(name string, c *cli.Command) string {
	words := []string{"joule " + name}
	if c.ArgsUsage != "" {
		words = append(words, c.ArgsUsage)
	}
	var optional []string
	for _, f := range c.Flags {
		flag := "--" + f.Names()[0]
		if flag == "--help" || flag == "--key" {
			continue
		}
		usage := f.(cli.DocGenerationFlag).GetUsage()
		if m := placeholder.FindStringSubmatch(usage); m != nil && f.(cli.DocGenerationFlag).TakesValue() {
			flag += " " + m[1]
		}
		if strings.HasSuffix(usage, "(required)") {
			words = append(words, flag)
		} else {
			optional = append(optional, "["+flag+"]")
		}
	}
	return "`" + strings.Join(append(words, optional...), " ") + "`"
}

// Every command is on the page of whoever it is for, with its flags.
func TestManualHasEveryCommand(t *testing.T) {
	s := newScript(t)
	deps := s.deps(io.Discard, io.Discard)
	rows := map[string][][]string{}
	var walk func(prefix string, cmds []*cli.Command)
	walk = func(prefix string, cmds []*cli.Command) {
		for _, c := range cmds {
			if c.Hidden && c.Name != "errors" {
				continue
			}
			name := strings.TrimSpace(prefix + " " + c.Name)
			if walk(name, c.Subcommands); len(c.Subcommands) > 0 && name != "server" {
				continue
			}
			page := manualOf(name)
			rows[page] = append(rows[page], []string{synopsis(name, c), c.Usage})
		}
	}
	walk("", command.App(deps).Commands)
	for _, page := range []string{"docs/reference/customer-commands.md", "docs/reference/supplier-commands.md", "docs/reference/operator-commands.md"} {
		slices.SortFunc(rows[page], func(a, b []string) int { return strings.Compare(a[0], b[0]) })
		manual.CheckGenerated(t, page, "commands", rows[page])
	}
}
