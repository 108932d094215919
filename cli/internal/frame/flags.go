package frame

import (
	"math"
	"os"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/internal/durations"
)

// GlobalFlags returns the flags that every command takes.
func GlobalFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "addr", Value: DefaultAddr, EnvVars: EnvVars("JOULE_ADDR"),
			Usage: "settlement server's `URL`"},
		&cli.StringFlag{Name: "ca-file", EnvVars: EnvVars("JOULE_CA_FILE"),
			Usage: "PEM `FILE` with the CA certificates to trust (default: the system's)"},
		&cli.StringFlag{Name: "token-file", EnvVars: EnvVars("JOULE_TOKEN_FILE"),
			Usage: "`FILE` with your API token; not needed on the machine of a server without tokens"},
		&cli.StringFlag{Name: "context", EnvVars: EnvVars("JOULE_CONTEXT"), Usage: "use the address, CA and token of the saved login with this `NAME` (default: the current context, unless an address is given)"},
		&cli.StringFlag{Name: "ssh-key", EnvVars: EnvVars("JOULE_SSH_KEY"), Usage: "SSH key `FILE` for signing admin commands, if ssh-agent lacks the key (default ~/.ssh/id_ed25519)"},
		&cli.StringFlag{Name: "consistency", Value: "default", EnvVars: EnvVars("JOULE_CONSISTENCY"),
			Usage: "read consistency `MODE`: stale (any server, even without a leader), default (the leader's state) or consistent (leadership confirmed by a majority)"},
		&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Value: "text", EnvVars: EnvVars("JOULE_OUTPUT"),
			Usage: "output `FORMAT`: text, json, or events for programs that follow a command"},
		&cli.StringFlag{Name: "timeout", Value: "10s", EnvVars: EnvVars("JOULE_TIMEOUT"),
			Usage: "`DURATION` to wait for the server"},
	}
}

// EnvVars is a flag's environment variable; an empty one counts as unset, as
// everywhere in a shell, while urfave/cli would take it for a value.
func EnvVars(name string) []string {
	if v, found := os.LookupEnv(name); found && v == "" {
		return nil
	}
	return []string{name}
}

// TextFlag is a flag with a value and no default.
func TextFlag(name, usage string) cli.Flag { return &cli.StringFlag{Name: name, Usage: usage} }

// SwitchFlag is a flag without a value.
func SwitchFlag(name, usage string, aliases ...string) cli.Flag {
	return &cli.BoolFlag{Name: name, Usage: usage, Aliases: aliases, DisableDefaultText: true}
}

// WhyFlag is --why.
func WhyFlag() cli.Flag {
	return &cli.StringFlag{Name: "why", Usage: "`REASON`, stored permanently (required)"}
}

// YesFlag is --yes.
func YesFlag(usage string) cli.Flag {
	return &cli.BoolFlag{Name: "yes", Aliases: []string{"y"}, Usage: usage, DisableDefaultText: true}
}

// Confirmed refuses a command that moves others' money without --yes.
func (in *Invocation) Confirmed(format string, args ...any) error {
	if in.CLI.Bool("yes") {
		return nil
	}
	return Invalidf("add --yes to confirm", "--yes: missing; "+format+" takes effect at once", args...)
}

// ConfirmedWhy is Confirmed, and also returns the required --why.
func (in *Invocation) ConfirmedWhy(format string, args ...any) (why string, err error) {
	if why, err = in.Required("why"); err != nil {
		return "", err
	}
	return why, in.Confirmed(format, args...)
}

// PageFlags bound a list.
func PageFlags(things string) []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "after", Value: "0", Usage: "only " + things + " with a larger `NUMBER`"},
		&cli.StringFlag{Name: "limit", Value: "1000", Usage: "at most this `NUMBER` of " + things + ", up to 10000"},
	}
}

// Page reads the flags of PageFlags.
func (in *Invocation) Page() (after, limit uint32, err error) {
	a, err := ParseUint("--after", in.CLI.String("after"), 0, math.MaxUint32)
	if err != nil {
		return 0, 0, err
	}
	l, err := ParseUint("--limit", in.CLI.String("limit"), 1, PageMax)
	return uint32(a), uint32(l), err
}

// NumberArg reads the number of a withdrawal or a fine.
func (in *Invocation) NumberArg(i int) (uint32, error) {
	n, err := ParseUint(in.Leaf.Args[i], in.Arg(i), 1, math.MaxUint32)
	return uint32(n), err
}

// DurationFlag reads a duration of whole milliseconds, from least on; 0 where
// the flag isn't set.
func (in *Invocation) DurationFlag(flag string, least time.Duration) (uint64, error) {
	text := in.CLI.String(flag)
	if text == "" {
		return 0, nil
	}
	return ParseMs("--"+flag, text, least)
}

// ParseMs reads a duration of whole milliseconds that is not shorter than least.
func ParseMs(field, text string, least time.Duration) (uint64, error) {
	d, err := durations.Parse(text)
	if err != nil || d < least || d%time.Millisecond != 0 {
		return 0, Invalidf("", "%s: must be a duration of whole milliseconds such as 60s or 504h, at least %v (got %q)", field, least, Short(text))
	}
	return uint64(d.Milliseconds()), nil
}

// RequiredMs reads a required duration.
func (in *Invocation) RequiredMs(flag string, least time.Duration) (uint64, error) {
	if _, err := in.Required(flag); err != nil {
		return 0, err
	}
	return in.DurationFlag(flag, least)
}

// Verbatim collects a repeated flag's values. urfave/cli's own lists split them at commas and
// trim their spaces.
type Verbatim []string

func (v *Verbatim) Set(text string) error {
	*v = append(*v, text)
	return nil
}

func (v *Verbatim) String() string { return strings.Join(*v, " ") }
