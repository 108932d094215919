package main

import (
	"context"
	"crypto/ed25519"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/hashicorp/terraform-plugin-framework/resource/schema/planmodifier"
	"github.com/hashicorp/terraform-plugin-framework/schema/validator"
	"github.com/hashicorp/terraform-plugin-framework/types"

	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/settlement/money"
)

// textFormat parses and prints a string attribute, and is its validator and plan modifier.
// Texts with the same value, such as "1" and "1.0", cause no diff.
type textFormat[T comparable] struct {
	what  string
	parse func(text string) (T, error)
	print func(T) string
}

var (
	usd     = amount(money.USD)
	joules  = amount(money.Joule)
	share   = textFormat[uint32]{"a share such as 2% or 0.25%", func(s string) (uint32, error) { return money.ParsePPM("it", s) }, money.FormatPPM}
	factor  = textFormat[uint32]{"a share such as 150%", func(s string) (uint32, error) { return money.ParseFactor("it", s) }, money.FormatPPM}
	period  = textFormat[uint64]{"a duration such as 90s or 72h", parsePeriod, durations.Exact}
	hostKey = textFormat[[ed25519.PublicKeySize]byte]{"a host's public key in hex or base64, as joule host key prints it", parseKey,
		func(k [ed25519.PublicKeySize]byte) string { return hex.EncodeToString(k[:]) }}
)

func amount(c money.Currency) textFormat[int64] {
	return textFormat[int64]{"an amount of " + c.String() + " such as 5 or 0.05",
		func(s string) (int64, error) { return money.Parse(c, "it", s) },
		func(n int64) string { return money.Number(c, n) }}
}

func parsePeriod(s string) (uint64, error) {
	d, err := time.ParseDuration(s)
	if err != nil || d < 0 || d%time.Millisecond != 0 {
		return 0, fmt.Errorf("it: must be whole milliseconds and not negative (got %q)", s)
	}
	return uint64(d.Milliseconds()), nil
}

func parseKey(s string) (key [ed25519.PublicKeySize]byte, err error) {
	for _, decode := range []func(string) ([]byte, error){hex.DecodeString, base64.RawStdEncoding.DecodeString, base64.RawURLEncoding.DecodeString} {
		if b, err := decode(strings.TrimRight(strings.TrimSpace(s), "=")); err == nil && len(b) == len(key) {
			return [ed25519.PublicKeySize]byte(b), nil
		}
	}
	return key, errors.New("it: must be 32 bytes in hex or base64")
}

// value parses a text that has passed validation.
func (f textFormat[T]) value(text types.String) T {
	v, _ := f.parse(text.ValueString()) //nolint:errcheck // the validator has refused what can't be read
	return v
}

// refresh returns the state's text if it still parses to v, so that Terraform sees no
// change. Otherwise it formats v.
func (f textFormat[T]) refresh(text types.String, v T) types.String {
	if old, err := f.parse(text.ValueString()); err == nil && old == v {
		return text
	}
	return types.StringValue(f.print(v))
}

func (f textFormat[T]) Description(context.Context) string         { return "must be " + f.what }
func (f textFormat[T]) MarkdownDescription(context.Context) string { return "must be " + f.what }

func (f textFormat[T]) ValidateString(_ context.Context, req validator.StringRequest, resp *validator.StringResponse) {
	if req.ConfigValue.IsNull() || req.ConfigValue.IsUnknown() {
		return
	}
	if _, err := f.parse(req.ConfigValue.ValueString()); err != nil {
		resp.Diagnostics.AddAttributeError(req.Path, "Want "+f.what, strings.TrimPrefix(err.Error(), "it: "))
	}
}

func (f textFormat[T]) PlanModifyString(_ context.Context, req planmodifier.StringRequest, resp *planmodifier.StringResponse) {
	if req.StateValue.IsNull() || req.PlanValue.IsUnknown() {
		return
	}
	before, err1 := f.parse(req.StateValue.ValueString())
	after, err2 := f.parse(req.PlanValue.ValueString())
	if err1 == nil && err2 == nil && before == after {
		resp.PlanValue = req.StateValue
	}
}

// immutable is a plan modifier that refuses changes to an attribute which the ledger can't
// change.
type immutable struct{}

func (immutable) Description(context.Context) string         { return "can't be changed" }
func (immutable) MarkdownDescription(context.Context) string { return "can't be changed" }

func (immutable) PlanModifyString(_ context.Context, req planmodifier.StringRequest, resp *planmodifier.StringResponse) {
	if req.State.Raw.IsNull() || req.PlanValue.IsUnknown() || resp.PlanValue.Equal(req.StateValue) {
		return
	}
	resp.Diagnostics.AddAttributeError(req.Path, "The ledger can't change this",
		fmt.Sprintf("The ledger has %s, and the configuration has %s. Restore the old value, or create a separate resource for the new value.", req.StateValue, req.PlanValue))
}
