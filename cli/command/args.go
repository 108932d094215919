package command

import (
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
	"github.com/joulecloud/joule/settlement/textfile"
)

// arrange puts a command line into the order that urfave/cli reads: global
// flags, the command, its flags, "--", its arguments. What it doesn't know it
// leaves for checkFlags to refuse. A request for help drops everything but the
// command, since help takes no arguments.
func arrange(app *cli.App, args []string) []string {
	if len(args) == 0 {
		return args
	}
	a := readLine(app, args[1:])
	out := append([]string{args[0]}, a.globals...)
	switch {
	case a.help && !a.hasUnknownCommand():
		return append(slices.Concat(args[:1], a.path), "--help")
	case a.open == &a.globals:
		return out // ends in the flag: nothing may follow and be taken for its value
	case a.raw:
		return slices.Concat(out, a.path, a.rest)
	}
	out = slices.Concat(out, a.path, a.locals)
	if len(a.rest) > 0 && a.open == nil {
		out = append(append(out, "--"), a.rest...)
	}
	return out
}

// checkFlags refuses the first flag that the command doesn't have. urfave/cli can't be left to do that: it
// answers -h and -v with exit code 0 wherever they stand, although other programs give them a value.
func checkFlags(app *cli.App, args []string) error {
	a := readLine(app, args[min(1, len(args)):])
	if a.help && !a.hasUnknownCommand() {
		return nil
	}
	known := slices.Concat(a.flags, a.globalFlags)
	if len(a.path) == 0 && len(a.rest) > 0 {
		known = a.globalFlags // --version must stand alone
	}
	for _, flag := range a.typed {
		if flag == "-h" || find(known, strings.TrimLeft(flag, "-")) == nil {
			return frame.UnknownFlag(flag, strings.Join(append([]string{app.Name}, a.path...), " "))
		}
	}
	return nil
}

// arranger sorts the words of a command line.
type arranger struct {
	globalFlags []cli.Flag
	commands    []*cli.Command // what may follow the path
	flags       []cli.Flag     // of the last command of the path

	globals, path, locals, rest []string
	typed                       []string // the flags with their dashes, and without their values
	help                        bool
	raw                         bool      // the command parses rest by itself
	open                        *[]string // globals or locals, if the last word was a flag without its value
}

// readLine sorts the words after the program's name. --version is a flag of the bare program, not a global one.
func readLine(app *cli.App, words []string) *arranger {
	globalFlags := slices.DeleteFunc(slices.Clone(app.Flags), func(f cli.Flag) bool { return f == cli.VersionFlag })
	a := &arranger{globalFlags: globalFlags, commands: app.Commands, flags: []cli.Flag{cli.VersionFlag}}
	a.read(words)
	return a
}

func (a *arranger) hasUnknownCommand() bool { return len(a.rest) > 0 && len(a.commands) > 0 }

// read stops at an unknown command, which is then the mistake to report rather than its flags.
func (a *arranger) read(words []string) {
	for len(words) > 0 && !a.hasUnknownCommand() {
		given, word := words[0], plainArg(words[0])
		words = words[1:]
		switch {
		case word == "--" && a.isRun() && len(words) > 0:
			a.rest = append([]string{plainArg(words[0])}, words[1:]...)
			return
		case word == "--":
			a.rest = append(a.rest, plainArgs(words)...)
			return
		case isFlag(word):
			words = a.flag(given, words)
		default:
			a.word(word)
			if a.raw {
				a.rest = plainArgs(words)
				if slices.Contains(words[:max(len(words)-1, 0)], "-h") {
					a.typed = append(a.typed, "-h")
				}
				return
			}
			if a.isRun() && len(a.rest) > 0 {
				a.afterImage(words)
				return
			}
		}
	}
}

// isRun reports whether the command takes an image and then another program's command line.
func (a *arranger) isRun() bool {
	return len(a.path) == 1 && slices.Contains([]string{"run", "map", "exec", "ssh"}, a.path[0])
}

// word takes the next command of the path or an argument.
func (a *arranger) word(word string) {
	if len(a.rest) > 0 {
		a.rest = append(a.rest, word)
		return
	}
	if len(a.path) == 0 && word == "help" {
		a.help = true
		return
	}
	if len(a.path) == 0 && a.help && word == errorsName {
		a.help = false // `joule help errors` is a command: a table
	}
	at := slices.IndexFunc(a.commands, func(c *cli.Command) bool { return c.HasName(word) })
	if at < 0 {
		a.rest = append(a.rest, word)
		return
	}
	c := a.commands[at]
	a.path = append(a.path, word)
	a.commands, a.flags, a.raw = c.Subcommands, c.Flags, c.SkipFlagParsing
}

// flag takes a flag and, where it has one, its value from words; it returns the
// words after it.
func (a *arranger) flag(given string, words []string) []string {
	word := plainArg(given)
	typed, _, joined := strings.Cut(word, "=")
	name := strings.TrimLeft(typed, "-")
	if name == "h" {
		typed = "-h"
	}
	// -h asks for help only as the last word or before a command. Elsewhere it is another program's flag, as in Docker's -h HOST.
	if name == "help" || name == "h" && !joined && (len(words) == 0 || len(a.commands) > 0) {
		a.help = true
		return words
	}
	a.typed = append(a.typed, typed)
	into, f := &a.locals, find(a.flags, name)
	if f == nil {
		f = find(a.globalFlags, name)
		if f != nil || len(a.path) == 0 {
			into = &a.globals
		}
	}
	if f != nil && name != f.Names()[0] { // urfave/cli refuses a flag that is given in both its short and its long form
		word = "--" + f.Names()[0] + strings.TrimPrefix(strings.TrimLeft(word, "-"), name)
	}
	_, asGiven := f.(*cli.GenericFlag) // see verbatim
	if _, value, _ := strings.Cut(given, "="); asGiven && joined {
		word = "--" + name + "=" + value
	}
	if _, isCSV := f.(frame.OptionalFlag); isCSV && !joined && len(words) > 0 && frame.IsExcelDialect(words[0]) {
		word, words = word+"="+words[0], words[1:]
	}
	*into = append(*into, word)
	if value, ok := f.(cli.DocGenerationFlag); !ok || joined || !value.TakesValue() {
		return words
	}
	if len(words) == 0 {
		a.open = into
		return nil
	}
	value := words[0]
	if !asGiven {
		value = plainArg(value)
	}
	*into = append(*into, value)
	return words[1:]
}

func find(flags []cli.Flag, name string) cli.Flag {
	for _, f := range flags {
		if slices.Contains(f.Names(), name) {
			return f
		}
	}
	return nil
}

// isFlag tells flags from arguments: "-" and negative numbers are arguments.
func isFlag(word string) bool {
	if len(word) < 2 || word[0] != '-' {
		return false
	}
	c := word[1]
	return c != '.' && c != '_' && (c < '0' || c > '9')
}

// plainArgs takes invisible characters off the ends of what was copied into a command
// line, and off the beginning of a flag's value.
func plainArgs(args []string) []string {
	out := make([]string, len(args))
	for i, arg := range args {
		out[i] = plainArg(arg)
	}
	return out
}

func plainArg(arg string) string {
	arg = textfile.Trim(arg)
	if name, value, ok := strings.Cut(arg, "="); ok && isFlag(arg) {
		return name + "=" + textfile.Trim(value)
	}
	return arg
}
