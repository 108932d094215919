// Package program lets an operator's own program be a provider. docs/guides/operator/payment-providers.md has the interface.
package program

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"time"

	"github.com/joulecloud/joule/settlement/cashier"
	"github.com/joulecloud/joule/settlement/money"
)

const (
	outputBytesMax  = 16 << 20
	exitRateLimited = 75 // EX_TEMPFAIL of sysexits.h
)

// Config is a block `pay` of the cashier's configuration.
type Config struct {
	Command  string   `hcl:"command"`
	Args     []string `hcl:"args,optional"`
	Name     string   `hcl:"name,optional"`
	Currency string   `hcl:"currency,optional"`
	Timeout  string   `hcl:"timeout,optional"`
}

// Provider implements cashier.Payer. Its name and a colon begin its destinations and its references.
type Provider struct {
	name, command string
	args          []string
	currency      money.Currency
	timeout       time.Duration
}

var validName = regexp.MustCompile(`^[a-z][a-z0-9-]{0,19}$`)

// New reads a configuration. The provider is usable if s has no fault.
func New(c *Config, s *cashier.Settings) *Provider {
	p := &Provider{name: cmp.Or(c.Name, "pay"), args: c.Args, timeout: s.Duration("pay.timeout", cmp.Or(c.Timeout, "1m"))}
	s.Want(validName.MatchString(p.name), "pay.name", "up to 20 small letters, digits and dashes", p.name)
	var err error
	p.command, err = exec.LookPath(c.Command)
	s.Check("pay.command", err)
	p.currency, err = money.ParseCurrency("currency", cmp.Or(c.Currency, "usd"))
	s.Check("pay", err)
	return p
}

// Name implements cashier.Provider.
func (p *Provider) Name() string { return p.name }

// Owns implements cashier.Provider.
func (p *Provider) Owns(ref string) bool { return strings.HasPrefix(ref, p.name+":") }

type request struct {
	Version  int    `json:"version"`
	Action   string `json:"action"`
	ID       string `json:"id,omitempty"`
	Account  string `json:"account,omitempty"`
	To       string `json:"to,omitempty"`
	Amount   string `json:"amount,omitempty"`
	Currency string `json:"currency"`
	Cursor   string `json:"cursor,omitempty"`
}

// output collects what a program prints, up to outputBytesMax.
type output []byte

func (o *output) Write(b []byte) (int, error) {
	if len(*o)+len(b) > outputBytesMax {
		return 0, errors.New("more than 16 MiB of output")
	}
	*o = append(*o, b...)
	return len(b), nil
}

// run starts the program for one request. After an error, nobody knows what it has done.
func (p *Provider) run(ctx context.Context, req request, answer any) error {
	req.Version, req.Currency = 1, p.currency.String()
	input, err := json.Marshal(req)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, p.timeout)
	defer cancel()
	var stdout, stderr output
	cmd := exec.CommandContext(ctx, p.command, p.args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(append(input, '\n')), &stdout, &stderr
	cmd.WaitDelay = time.Second
	killWithChildren(cmd)
	if err := cmd.Run(); err != nil {
		failure := fmt.Errorf("%s, action %s: %w: %.300q", p.command, req.Action, cmp.Or(ctx.Err(), err), bytes.TrimSpace(stderr))
		if cmd.ProcessState.ExitCode() == exitRateLimited {
			return &cashier.RateLimit{Cause: failure}
		}
		return failure
	}
	if err := json.Unmarshal(stdout, answer); err != nil {
		return fmt.Errorf("%s, action %s: %w: %.300q", p.command, req.Action, err, bytes.TrimSpace(stdout))
	}
	return nil
}
