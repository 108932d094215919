// Package bank receives and pays USD through ISO 20022 files: it reads statements (camt.053) and writes
// credit transfers (pain.001). A person or the bank's own software carries the files.
package bank

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
	"github.com/joulecloud/joule/settlement/payee"
)

const (
	refPrefix = "bank:"
	nameMax   = 70 // characters that banks pass on
)

// Config is the block `bank` of the cashier's configuration.
type Config struct {
	Holder  string `hcl:"holder"`
	Account string `hcl:"account"`
	BIC     string `hcl:"bic"`
	Outbox  string `hcl:"outbox,optional"`
	Every   string `hcl:"every,optional"`

	MinPayout       string `hcl:"min_payout,optional"`
	AddressOptional bool   `hcl:"address_optional,optional"`
}

// Provider implements cashier.Payer.
type Provider struct {
	holder, account, bic string
	outbox               string // "": it pays nothing
	every                time.Duration
	minPayout            int64
	addressOptional      bool
}

const bicForm = `[A-Z0-9]{4}[A-Z]{2}[A-Z0-9]{2}(?:[A-Z0-9]{3})?`

var validBIC = regexp.MustCompile(`^` + bicForm + `$`)

// New reads a configuration. The provider is usable if s has no fault.
func New(c *Config, s *cashier.Settings) *Provider {
	p := &Provider{holder: c.Holder, account: compact(c.Account), bic: compact(c.BIC), outbox: c.Outbox, every: s.Duration("bank.every", cmp.Or(c.Every, "1h"))}
	p.minPayout = s.Amount("bank.min_payout", money.USD, cmp.Or(c.MinPayout, "1"))
	p.addressOptional = c.AddressOptional
	if latin, ok := inLatin(c.Holder); ok {
		p.holder = fmt.Sprintf("%.*s", nameMax, latin)
	}
	_, err := payee.Check(c.Account)
	s.Check("bank.account", err)
	s.Want(p.account != "" && len(p.account) <= 34, "bank.account", "an IBAN or an account's number", c.Account)
	s.Want(p.holder != "" && utf8.RuneCountInString(c.Holder) <= nameMax, "bank.holder", "a name of up to 70 characters", c.Holder)
	s.Want(validBIC.MatchString(p.bic), "bank.bic", "8 or 11 letters and digits", c.BIC)
	info, err := os.Stat(c.Outbox)
	s.Want(c.Outbox == "" || err == nil && info.IsDir(), "bank.outbox", "a directory that exists", c.Outbox)
	return p
}

// Name implements cashier.Provider.
func (*Provider) Name() string { return "bank" }

// Owns implements cashier.Provider.
func (*Provider) Owns(ref string) bool { return strings.HasPrefix(ref, refPrefix) }

// Collect implements cashier.Provider. Statements come by Import.
func (*Provider) Collect(context.Context, *cashier.Desk) error { return nil }

// Code returns what a customer writes on a transfer. It is a creditor reference (ISO 11649), so many banks'
// forms notice a typing error.
func Code(customer string) string {
	sum := sha256.Sum256([]byte("joule customer " + customer))
	number := binary.BigEndian.Uint64(sum[:]) % 1e12
	const rf00 = 27_15_00 // R and F as digits, and the place of the check digits
	return fmt.Sprintf("RF%02d%012d", 98-(number*1e6+rf00)%97, number)
}

var codeForm = regexp.MustCompile(`RF[0-9]{14}`)

// compact undoes what people and banks do to a code: small letters, blanks, line breaks.
func compact(text string) string {
	return strings.Map(func(r rune) rune {
		if 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' {
			return r
		}
		return -1
	}, strings.ToUpper(text))
}
