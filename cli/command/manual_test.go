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
	"invite": "docs/supplier.md", "join": "docs/supplier.md", "leave": "docs/supplier.md",
	"": "docs/operator.md",

	"bill": "docs/customer.md", "balance": "docs/customer.md", "statement": "docs/customer.md", "budget": "docs/customer.md",
	"lease list": "docs/customer.md", "lease explain": "docs/customer.md", "lease top-up": "docs/customer.md", "rate show": "docs/customer.md",
	"pool": "docs/customer.md", "service": "docs/customer.md", "run": "docs/customer.md",
	"withdraw request": "docs/customer.md", "withdraw list": "docs/customer.md", "withdraw cancel": "docs/customer.md", "withdraw address": "docs/customer.md", "notify": "docs/customer.md",

	"spend": "docs/customer.md", "invoice": "docs/customer.md", "earnings": "docs/supplier.md",
	"pay": "docs/customer.md", "whoami": "docs/customer.md", "version": "docs/customer.md", "completion": "docs/customer.md",

	"deploy": "docs/customer.md", "apps": "docs/customer.md", "logs": "docs/customer.md", "top": "docs/customer.md", "scale": "docs/customer.md",
	"rollback": "docs/customer.md", "stop": "docs/customer.md", "secret": "docs/customer.md", "estimate": "docs/customer.md", "mcp": "docs/customer.md",

	"host": "docs/supplier.md", "offer": "docs/supplier.md", "supplier show": "docs/supplier.md",
	"stake add": "docs/supplier.md", "stake unbond": "docs/supplier.md", "stake show": "docs/supplier.md",
	"fine list": "docs/supplier.md", "fine show": "docs/supplier.md", "fine appeal": "docs/supplier.md",
	"pause": "docs/supplier.md", "resume": "docs/supplier.md",
	"hostd": "docs/supplier.md", "relay": "docs/supplier.md", "task": "docs/supplier.md", "doctor": "docs/supplier.md",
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
	for _, page := range []string{"docs/customer.md", "docs/supplier.md", "docs/operator.md"} {
		slices.SortFunc(rows[page], func(a, b []string) int { return strings.Compare(a[0], b[0]) })
		manual.CheckGenerated(t, page, "commands", rows[page])
	}
}
