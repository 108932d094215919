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

// commandsOfRoles says on whose page a command is. The longest prefix of its words counts.
var commandsOfRoles = map[string][]string{
	"customer": {"apps", "balance", "bill", "budget", "completion", "db", "deploy", "env", "estimate", "exec", "forward", "invoice", "key",
		"lease explain", "lease list", "lease report", "lease top-up", "login", "logout", "logs", "map", "market", "mcp", "notify", "pay", "pool", "rate show",
		"receipt", "releases", "retry", "rollback", "run", "runs", "scale", "secret", "service", "spend", "ssh", "statement", "stop", "top", "verify",
		"version", "volume", "wait", "whoami", "withdraw address", "withdraw cancel", "withdraw list", "withdraw request"},
	"supplier": {"doctor", "earnings", "fine answer", "fine appeal", "fine list", "fine show", "host", "hostd", "invite", "join", "leave", "nomad-guard",
		"offer", "pause", "relay", "resume", "stake add", "stake show", "stake unbond", "supplier show", "task"},
	"operator": {"access", "approve", "audit", "audit-log", "capacity", "cashier", "correction", "customer", "debt", "demo", "deposit", "dev", "errors",
		"fine", "gateway", "lease", "mint", "operator", "policy", "rate", "refund", "report", "server", "stake", "status", "supplier", "tls",
		"withdraw"},
}

func pageOf(role string) string { return "docs/reference/" + role + "-commands.md" }

func manualOf(t *testing.T, command string) string {
	for words := strings.Fields(command); len(words) > 0; words = words[:len(words)-1] {
		for role, commands := range commandsOfRoles {
			if slices.Contains(commands, strings.Join(words, " ")) {
				return pageOf(role)
			}
		}
	}
	t.Fatalf("joule %s belongs to no role in commandsOfRoles", command)
	return ""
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
		if flag == "--help" || flag == "--key" || flag == "--function" { // the last is private to the Python library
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
	const optionalMax = 1
	if len(optional) > optionalMax { // the table of flags has them
		optional = []string{"[flags]"}
	}
	return "`" + strings.Join(append(words, optional...), " ") + "`"
}

// flagUse is a flag with one of its meanings.
type flagUse struct{ typed, meaning string }

var variable = regexp.MustCompile(`\[(\$\w+)\]$`)

// conventional matches the help of --after, --limit and --yes where it adds nothing to the conventions in cli.md.
var conventional = regexp.MustCompile(`^(only \w+ with a larger NUMBER \(default: "0"\)` +
	`|at most this NUMBER of [\w ]+, up to 10000 \(default: "1000"\)` +
	`|confirm [\w -]+ \(required\))$`)

// explain returns what a flag's help says.
func explain(f cli.Flag) flagUse {
	typed, meaning, _ := strings.Cut(f.String(), "\t")
	meaning = strings.NewReplacer(" (default: false)", "", "*", `\*`, "<", `\<`).Replace(meaning)
	return flagUse{"`" + typed + "`", variable.ReplaceAllString(meaning, "(or set `$1`)")}
}

// Every command is on the page of whoever it is for, and each of its flags is explained there.
func TestManualHasEveryCommand(t *testing.T) {
	app := command.App(newScript(t).deps(io.Discard, io.Discard))
	rows, flags := map[string][][]string{}, map[string]map[flagUse][]string{}
	for role := range commandsOfRoles {
		flags[pageOf(role)] = map[flagUse][]string{}
	}
	var walk func(prefix string, cmds []*cli.Command)
	walk = func(prefix string, cmds []*cli.Command) {
		for _, c := range cmds {
			if c.Hidden && c.Name != "errors" {
				continue
			}
			name := strings.TrimSpace(prefix + " " + c.Name)
			walk(name, c.Subcommands)
			if len(c.Subcommands) > 0 && name != "server" {
				continue
			}
			page := manualOf(t, name)
			rows[page] = append(rows[page], []string{synopsis(name, c), c.Usage})
			for _, f := range c.Flags {
				if flag := f.Names()[0]; flag == "help" || flag == "key" { // cli.md has those
					continue
				}
				if !f.(cli.VisibleFlag).IsVisible() && f.Names()[0] == "function" { // it is private to the Python library
					continue
				}
				if len(strings.Fields(f.(cli.DocGenerationFlag).GetUsage())) < 2 {
					t.Errorf("joule %s --%s has no explanation", name, f.Names()[0])
				}
				use := explain(f)
				if conventional.MatchString(use.meaning) {
					continue
				}
				flags[page][use] = append(flags[page][use], "`"+name+"`")
			}
		}
	}
	walk("", app.Commands)
	for page, uses := range flags {
		slices.SortFunc(rows[page], slices.Compare)
		manual.CheckGenerated(t, page, "commands", rows[page])
		manual.CheckGenerated(t, page, "flags", flagRows(uses))
	}

	general := manual.Page(t, "docs/reference/cli.md")
	for _, f := range app.Flags {
		if flag := "`--" + f.Names()[0] + "`"; !strings.Contains(general, flag) {
			t.Errorf("docs/reference/cli.md doesn't explain %s", flag)
		}
	}
}

func flagRows(uses map[flagUse][]string) (rows [][]string) {
	for use, commands := range uses {
		slices.Sort(commands)
		rows = append(rows, []string{use.typed, strings.Join(commands, ", "), use.meaning})
	}
	slices.SortFunc(rows, slices.Compare)
	return rows
}
