// Package order is what servers, the CLI and the audit share about the commands that people
// give: their words, and their SSH signatures. The rules for orders are in package ledger.
package order

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"text/template"
	"time"

	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/settlement/dimension"
	"github.com/joulecloud/joule/settlement/ledger"
	"github.com/joulecloud/joule/settlement/money"
)

// Describe returns a command in words. It needs no ledger, so that an approver reads what the
// bytes say and not what a server says. Free text is quoted, and can't pass for other values.
func Describe(cmd ledger.Command) string {
	cmd = ledger.Unwrap(cmd)
	words, ok := render(cmd)
	if !ok {
		return fmt.Sprintf("%T%+v", cmd, cmd)
	}
	if name := ledger.DescriptionOf(cmd).Setting; name != "" {
		return "set " + name + ": " + words
	}
	return words
}

// Setting returns which rule a command sets and its values in words; "" for other commands.
func Setting(cmd ledger.Command) (name, values string) {
	name = ledger.DescriptionOf(cmd).Setting
	if name != "" {
		values, _ = render(cmd)
	}
	return name, values
}

// render executes the template in a command's description. ok is false if there is none, or it fails.
func render(cmd ledger.Command) (words string, ok bool) {
	t := templates()[ledger.DescriptionOf(cmd).Words]
	if t == nil {
		return "", false
	}
	var b strings.Builder
	err := t.Execute(&b, cmd)
	return b.String(), err == nil
}

// templates returns the parsed words of all commands, by their text.
var templates = sync.OnceValue(func() map[string]*template.Template {
	parsed := map[string]*template.Template{}
	for kind := range ledger.KindLast + 1 {
		if words := ledger.DescriptionOf(ledger.NewCommand(kind)).Words; words != "" {
			parsed[words] = template.Must(template.New("").Funcs(formats).Parse(words))
		}
	}
	return parsed
})

// formats are the functions that a command's words may call.
var formats = template.FuncMap{
	"quote": strconv.Quote, "amount": Amount, "usd": usd, "joule": joule, "percent": money.FormatPPM, "duration": durations.Exact, "party": party,
	"credentials": credentials, "offence": offence, "prices": prices, "restriction": describeRestriction, "deposits": deposits, "legs": legs, "fineRules": fineRules,

	"duration32": func(ms uint32) string { return durations.Exact(uint64(ms)) },
	"currency":   func(c ledger.Currency) string { return money.Currency(c).String() },
	"class":      func(c ledger.Class) string { return either(c == ledger.ClassCrowd, "crowd", "datacenter") },
	"recipient": func(p ledger.Party, name string) string {
		return either(p == ledger.PartyTreasury, "the operators", party(p, name))
	},
	"bondSource": func(c *ledger.Bond) string {
		return either(c.From == ledger.BondEarnings, "its earnings", fmt.Sprintf("deposit %q", c.Ref))
	},
}

func deposits(list []ledger.ReversedDeposit) string {
	return join(list, func(d ledger.ReversedDeposit) string { return fmt.Sprintf("%q (%s)", d.Ref, usd(d.Amount)) })
}

func legs(list []ledger.CorrectionLeg) string {
	return join(list, func(l ledger.CorrectionLeg) string {
		return fmt.Sprintf("%s from %s to %s", Amount(l.Amount, l.Currency), party(l.From, ""), party(l.To, ""))
	})
}

func fineRules(list []ledger.FineRule) string {
	rules := join(list, func(r ledger.FineRule) string {
		return fmt.Sprintf("%s %s (grace %d, repeats %s, remedy %s)", r.Reason, money.FormatPPM(r.SharePPM), r.Grace, money.FormatPPM(r.RepeatPPM), durations.Exact(r.RemedyMs))
	})
	return cmp.Or(rules, "none")
}

func describeRestriction(c *ledger.RestrictPayouts) string {
	until := "until " + time.UnixMilli(int64(c.Until)).UTC().Format(time.RFC3339)
	if c.Until == ledger.UntilLifted {
		until = "until further notice"
	}
	switch {
	case c.Until == 0:
		return fmt.Sprintf("lift the restriction %q on customer %s's payouts", c.Ref, c.Customer)
	case c.Amount == 0:
		return fmt.Sprintf("stop customer %s's payouts %s, reference %q", c.Customer, until, c.Ref)
	}
	return fmt.Sprintf("keep %s of customer %s's payment %q from being withdrawn %s", usd(c.Amount), c.Customer, c.Ref, until)
}

func prices(c *ledger.SetOffer) string {
	var parts []string
	for i, price := range c.Prices.Vector() {
		if i >= dimension.Core {
			change := c.Extra[i-dimension.Core]
			price = int64(change.Price)
			if !change.Set {
				continue
			}
		}
		parts = append(parts, dimension.Table[i].Name+" "+money.Number(money.USD, price))
	}
	if c.GPUPrices != nil {
		for _, p := range *c.GPUPrices {
			parts = append(parts, fmt.Sprintf("gpu %q %s", p.Model, money.Number(money.USD, int64(p.Price))))
		}
	}
	return strings.Join(parts, ", ") + " USD"
}

func credentials(c *ledger.Credentials) string {
	var parts []string
	if c.TokenHash != [32]byte{} {
		parts = append(parts, fmt.Sprintf("token with hash %.4x", c.TokenHash))
	}
	if c.HasKey() {
		parts = append(parts, "SSH key "+Fingerprint(c.PublicKey[:]))
	}
	if c.Expires != 0 {
		parts = append(parts, "until "+time.UnixMilli(int64(c.Expires)).UTC().Format(time.RFC3339))
	}
	return strings.Join(parts, ", ")
}

func offence(c *ledger.FineCase) string {
	evidence := join(c.Evidence, func(e ledger.Evidence) string {
		return fmt.Sprint("entry ", e.Entry, either(e.Hash == ledger.Hash{}, "", fmt.Sprintf(" (%.8x)", e.Hash)))
	})
	return fmt.Sprintf("%s for %s%s, evidence %s", party(ledger.PartySupplier, c.Supplier), c.Reason, either(c.Lease == 0, "", fmt.Sprintf(" on lease L%d", c.Lease)), evidence)
}

func party(p ledger.Party, name string) string {
	kind := cmp.Or(map[ledger.Party]string{ledger.PartyCustomer: "customer", ledger.PartySupplier: "supplier", ledger.PartyTreasury: "treasury"}[p], fmt.Sprint("party ", p))
	return either(name == "", "the "+kind, kind+" "+name)
}

// Amount formats an amount with its currency.
func Amount(n int64, c ledger.Currency) string { return money.Format(money.Currency(c), n) }

func usd(n ledger.NUSD) string { return Amount(int64(n), ledger.USD) }

func joule(n ledger.NJ) string { return Amount(int64(n), ledger.JOULE) }

func either(condition bool, then, otherwise string) string {
	if condition {
		return then
	}
	return otherwise
}

func join[T any](list []T, words func(T) string) string {
	parts := make([]string, len(list))
	for i, v := range list {
		parts[i] = words(v)
	}
	return strings.Join(parts, ", ")
}
