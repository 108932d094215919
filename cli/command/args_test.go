package command

import (
	"io"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/joulecloud/joule/cli/internal/frame"
)

func TestArrange(t *testing.T) {
	app := App(Deps{Out: io.Discard, Err: io.Discard, Version: "v1",
		RunDemo: nil, RunServer: nil})
	app.Setup()
	for _, tt := range []struct{ name, in, want string }{
		{"nothing", "joule", "joule"},
		{"flags after arguments", "joule deposit acme 5 --ref r", "joule deposit --ref r -- acme 5"},
		{"flags between", "joule deposit acme --ref r 5", "joule deposit --ref r -- acme 5"},
		{"one dash", "joule deposit acme 5 -ref r", "joule deposit -ref r -- acme 5"},
		{"joined values", "joule deposit acme --ref=r 5", "joule deposit --ref=r -- acme 5"},
		{"switches take no value", "joule lease close --yes L1", "joule lease close --yes -- L1"},
		{"global flags anywhere", "joule lease --output json list --open --addr x", "joule --output json --addr x lease list --open"},
		{"negative numbers are arguments", "joule mint -5 --ref r", "joule mint --ref r -- -5"},
		{"a value may begin with a dash", "joule deposit a 5 --ref -x", "joule deposit --ref -x -- a 5"},
		{"two dashes end the flags", "joule bill -- --job x", "joule bill -- --job x"},
		{"help drops the rest", "joule deposit acme --ref r --help", "joule deposit --help"},
		{"help first", "joule help lease list", "joule lease list --help"},
		{"help of a customer named help", "joule bill help", "joule bill -- help"},
		{"help of nothing known", "joule help nothing", "joule -- nothing"},
		{"an unknown flag stays", "joule status --frob x", "joule status --frob -- x"},
		{"an unknown global flag stays", "joule --frob status", "joule --frob status"},
		{"a flag without its value ends the line", "joule mint 1 --ref", "joule mint --ref"},
		{"a global one as well", "joule status --addr", "joule --addr"},
		{"an unknown command", "joule lese list --open", "joule -- lese"},
	} {
		if got := strings.Join(arrange(app, strings.Fields(tt.in)), " "); got != tt.want {
			t.Errorf("%s: arrange(%q): got %q, want %q", tt.name, tt.in, got, tt.want)
		}
	}
}

// Whatever is typed, no word is invented, none is lost without a reason, and
// nothing panics.
func TestArrangeKeepsWords(t *testing.T) {
	app := App(Deps{Out: io.Discard, Err: io.Discard})
	app.Setup()
	rapid.Check(t, func(t *rapid.T) {
		word := rapid.SampledFrom([]string{"deposit", "lease", "list", "acme", "5", "-5", "--ref", "--ref=r", "--output",
			"json", "--open", "--", "-", "", "--frob", "L1", "--addr=x"})
		args := append([]string{"joule"}, rapid.SliceOfN(word, 0, 10).Draw(t, "args")...)
		got := arrange(app, args)
		for _, w := range got {
			if w != "--" && !slices.Contains(args, w) {
				t.Fatalf("arrange(%q): got %q, which has a new word %q", args, got, w)
			}
		}
		if again := arrange(app, got); !slices.Equal(again, got) {
			t.Fatalf("arrange(%q) = %q; again: got %q, want no change", args, got, again)
		}
	})
}

func TestNearest(t *testing.T) {
	cmds := App(Deps{}).Commands
	for in, want := range map[string]string{"lese": "lease", "lease": "lease", "bil": "bill", "depposit": "deposit",
		"zzzz": "", "": "", "statuss": "status"} {
		var printed strings.Builder
		frame.PrintError(&printed, frame.UnknownCommand(in, "joule", cmds))
		_, got, _ := strings.Cut(printed.String(), "did you mean ")
		if got = strings.Trim(got, "\"?\n"); got != want {
			t.Errorf("%q: got %q, want %q", in, got, want)
		}
	}
}
