package command

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/internal/frame"
)

// completeName is the hidden command that the shells' scripts call with the words typed so far.
const completeName = "__complete"

// Where joule suggests nothing, each script lets the shell complete file names.
var completionScripts = map[string]string{
	"bash": `_joule() { COMPREPLY=($(joule __complete "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)); }
complete -o default -F _joule joule
`,
	"zsh": `#compdef joule
_joule() {
	local -a found
	found=(${(f)"$(joule __complete "${(@)words[2,CURRENT]}" 2>/dev/null)"})
	if (( $#found )); then compadd -a found; else _files; fi
}
if [[ $funcstack[1] == _joule ]]; then _joule; else compdef _joule joule; fi
`,
	"fish": `function __joule_complete
	set -l current (commandline -ct)
	set -l found (joule __complete (commandline -opc)[2..] "$current" 2>/dev/null)
	if set -q found[1]
		printf '%s\n' $found
	else
		__fish_complete_path "$current"
	end
end
complete -c joule -f -a '(__joule_complete)'
`,
}

func completionCommand(b *frame.Builder) *cli.Command {
	return b.Command(frame.Leaf{
		Name: "completion", Usage: "print a script that completes commands and flags in bash, zsh or fish", Args: []string{"SHELL"},
		Description: "Load it in your shell's start-up file. Example: source <(joule completion bash)",
		Run: func(in *frame.Invocation) error {
			script, ok := completionScripts[strings.ToLower(in.Arg(0))]
			if !ok {
				return frame.Invalidf("", "SHELL: must be bash, zsh or fish (got %q)", frame.Short(in.Arg(0)))
			}
			return in.Value(map[string]string{"script": script}, func(w io.Writer) error {
				_, err := io.WriteString(w, script)
				return err
			})
		},
	})
}

func completeCommand() *cli.Command {
	return &cli.Command{
		Name: completeName, Hidden: true, SkipFlagParsing: true, HideHelp: true,
		Action: func(c *cli.Context) error {
			for _, word := range completions(c.App, c.Args().Slice()) {
				if _, err := fmt.Fprintln(c.App.Writer, word); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

// completions returns the commands or flags that the last of the words may become.
func completions(app *cli.App, words []string) []string {
	if len(words) == 0 {
		words = []string{""}
	}
	typed := words[len(words)-1]
	a := readLine(app, words[:len(words)-1])
	var candidates []string
	switch {
	case a.open != nil: // a flag's value
	case strings.HasPrefix(typed, "-"):
		for _, f := range slices.Concat(a.flags, a.globalFlags) {
			if visible, ok := f.(cli.VisibleFlag); !ok || visible.IsVisible() {
				candidates = append(candidates, "--"+f.Names()[0])
			}
		}
	case len(a.rest) == 0:
		for _, c := range a.commands {
			if !c.Hidden {
				candidates = append(candidates, c.Name)
			}
		}
	}
	slices.Sort(candidates)
	return slices.DeleteFunc(slices.Compact(candidates), func(word string) bool { return !strings.HasPrefix(word, typed) })
}
