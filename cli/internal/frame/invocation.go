package frame

import (
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/joulecloud/joule/cli/contexts"
	"github.com/joulecloud/joule/cli/internal/events"
	"github.com/joulecloud/joule/internal/durations"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/textfile"
)

// The hints that more than one command gives.
const (
	HintAccounts = "`joule balance` lists every account"
	HintHosts    = "`joule host list` lists every host"
	HintLeases   = "`joule lease list` lists the leases"
	HintDeposit  = "joule deposit CUSTOMER AMOUNT --ref REF adds money; `joule balance` shows the balances"
)

// PageMax is the largest page that a server gives.
const PageMax = 10_000

// Invocation is one run of a leaf.
type Invocation struct {
	Deps       Deps
	CLI        *cli.Context
	Leaf       Leaf
	Args       []string
	JSON       bool
	Events     *events.Stream // nil without --output events
	Timeout    time.Duration
	key        string // the idempotency key, once asked for
	Client     Client // once dialled
	Progressed func() // a transfer goes on: it resets the timeout

	Login  *contexts.Context // that the global flags were filled from; may be nil
	Secret string            // the token, where no file has it yet

	usedServer atomic.Pointer[string] // that has answered in place of --addr
	cleanUps   []func()
}

// AtEnd has a function called when the command ends.
func (in *Invocation) AtEnd(cleanUp func()) { in.cleanUps = append(in.cleanUps, cleanUp) }

func (in *Invocation) cleanUp() {
	for _, cleanUp := range in.cleanUps {
		cleanUp()
	}
}

// Arg returns an argument, or "" for one that was left out.
func (in *Invocation) Arg(i int) string {
	if i >= len(in.Args) {
		return ""
	}
	return in.Args[i]
}

func (in *Invocation) checkArgs() error {
	given := in.Args
	for i, name := range in.Leaf.Args {
		optional := strings.HasPrefix(name, "[")
		switch {
		case i < len(given) && given[i] == "":
			return Invalidf("", "%s: must not be empty", strings.Trim(name, "[]"))
		case i >= len(given) && !optional:
			return Invalidf(in.Synopsis(), "%s: missing", name)
		}
	}
	if n := len(in.Leaf.Args); in.Leaf.Wraps || n > 0 && strings.HasSuffix(in.Leaf.Args[n-1], "…]") {
		return nil // it takes the rest
	}
	if surplus := given[min(len(given), len(in.Leaf.Args)):]; len(surplus) > 0 {
		hint := in.Synopsis()
		if strings.HasPrefix(surplus[0], "-") {
			hint = "put flags before arguments: " + hint
		}
		return Invalidf(hint, "unexpected argument %q", surplus[0])
	}
	return nil
}

// Synopsis returns the command's usage line.
func (in *Invocation) Synopsis() string {
	s := in.CLI.Command.HelpName
	if len(in.CLI.Command.VisibleFlags()) > 1 { // more than --help
		s += " [flags]"
	}
	return strings.TrimSpace(s + " " + in.CLI.Command.ArgsUsage)
}

func (in *Invocation) checkGlobals() error {
	var faults []error
	globals := in.CLI
	if in.Leaf.OwnOutput {
		globals = in.CLI.Lineage()[1]
	}
	switch format := globals.String("output"); format {
	case "text":
	case "json":
		in.JSON = true
	case "events":
		in.JSON = true
		in.startEvents()
	default:
		faults = append(faults, fmt.Errorf("--output: must be text, json or events (got %q)", format))
	}
	text := in.CLI.String("timeout")
	var err error
	if in.Timeout, err = durations.Parse(text); err != nil || in.Timeout <= 0 {
		faults = append(faults, fmt.Errorf("--timeout: must be a duration such as 10s, more than 0 (got %q)", text))
	}
	if len(faults) == 0 {
		return nil
	}
	return &Fault{Code: ExitInvalid, Cause: errors.Join(faults...)}
}

// flatten joins faults of the same command line into one with all hints.
func flatten(err error) error {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return err
	}
	out := &Fault{Code: ExitInvalid, Cause: err}
	for _, e := range joined.Unwrap() {
		if f, ok := errors.AsType[*Fault](e); ok {
			out.Hints = append(out.Hints, f.Hints...)
		}
	}
	return out
}

// Required returns a flag's value and refuses an absent or empty one.
func (in *Invocation) Required(flag string) (string, error) {
	if v := in.CLI.String(flag); v != "" {
		return v, nil
	}
	if in.CLI.IsSet(flag) {
		return "", Invalidf("", "--%s: must not be empty", flag)
	}
	return "", Invalidf(in.CLI.Command.HelpName+" --help", "--%s: missing", flag)
}

// pastedFlags take an address, a reference or a name, in whichever command they are.
var pastedFlags = []string{"ref", "to", "namespace", "subject", "name", "job", "customer", "supplier", "host"}

// checkPasted refuses such a flag with a character in it that nobody sees.
func (in *Invocation) checkPasted() error {
	for _, flag := range pastedFlags {
		if err := textfile.CheckPasted("--"+flag, in.CLI.String(flag)); err != nil {
			return Invalid(err)
		}
	}
	return nil
}

// ParseUint reads a whole number between least and most.
func ParseUint(field, text string, least, most uint64) (uint64, error) {
	n, err := strconv.ParseUint(text, 10, 64)
	if err != nil || n < least || n > most {
		return 0, Invalidf("", "%s: must be a whole number from %d to %d (got %q)", field, least, most, Short(text))
	}
	return n, nil
}

// Short cuts a value that would fill the screen.
func Short(text string) string {
	const most = 40
	if len(text) > most {
		return text[:most] + "…"
	}
	return text
}

// LeaseArg reads a lease's id, "L12" or "12".
func (in *Invocation) LeaseArg(i int) (uint64, error) {
	digits := strings.TrimPrefix(strings.TrimPrefix(in.Arg(i), "L"), "l")
	id, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || id == 0 {
		return 0, Invalidf(HintLeases, "%s: must be a lease such as L12 (got %q)", in.Leaf.Args[i], Short(in.Arg(i)))
	}
	return id, nil
}

// Uint32Max is the most of a 32-bit field.
const Uint32Max = uint64(math.MaxUint32)

// CurrencyFlag reads a currency flag.
func (in *Invocation) CurrencyFlag(flag string) (joulev1.Currency, money.Currency, error) {
	c, err := money.ParseCurrency("--"+flag, in.CLI.String(flag))
	if err != nil {
		return 0, 0, err
	}
	if c == money.Joule {
		return joulev1.Currency_CURRENCY_JOULE, c, nil
	}
	return joulev1.Currency_CURRENCY_USD, c, nil
}

const HintSuppliers = "`joule supplier list` lists the suppliers"
