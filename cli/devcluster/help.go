package devcluster

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"
)

// ParseFlags parses a command line. For --help it prints the same form of help as joule's other
// commands to out, and returns flag.ErrHelp.
func ParseFlags(fs *flag.FlagSet, args []string, out io.Writer, summary, description string) error {
	fs.SetOutput(io.Discard)
	err := fs.Parse(args)
	if err == nil {
		return nil
	}
	if !errors.Is(err, flag.ErrHelp) {
		return fmt.Errorf("%w; see %s --help", err, fs.Name())
	}
	say(out, "NAME:\n   %s - %s\n\nUSAGE:\n   %[1]s [flags]\n\n   %[3]s\n\nFLAGS:", fs.Name(), summary, description)
	table := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fs.VisitAll(func(f *flag.Flag) {
		value, usage := flag.UnquoteUsage(f)
		if f.DefValue != "" && f.DefValue != "false" && f.DefValue != "0" && f.DefValue != "0s" {
			usage += " (default " + f.DefValue + ")"
		}
		say(table, "   --%s %s\t%s", f.Name, strings.ToUpper(value), usage)
	})
	return errors.Join(err, table.Flush())
}
