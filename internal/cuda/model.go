package cuda

import (
	"regexp"
	"strings"
)

// Nomad can't negate a regular expression, so these patterns say which words may follow in a card's name.
const (
	modelStart = `(?i)\b`
	// wholeCard allows no size of a virtual GPU, as in "A10-6Q", no "D" of a reduced edition, and no word that begins like
	// "MIG", "Laptop" or "with Max-Q Design".
	wholeCard = `\b(-[^0-9 ]\S*|-\d+GB|[^- ]\S*)?( +([^mlwd ]|m[^i]|l[^a]|w[^i]|d\S)\S*)*$`
	// NoSlicePattern matches the name of any device but a MIG slice.
	NoSlicePattern = `^\S*( +([^M ]|M[^I])\S*)*$`
)

// ModelPattern returns the regular expression for the cards of a model. It matches whole words, so that A10 doesn't match an
// A100. A slice of such a card, or a laptop's weaker chip of the same name, matches only if the model includes "MIG" or "Laptop".
func ModelPattern(model string) string { return modelStart + regexp.QuoteMeta(model) + wholeCard }

// OlderModelPattern returns the pattern of release 0.7, which any words may follow.
func OlderModelPattern(model string) string { return modelStart + regexp.QuoteMeta(model) + `\b` }

// RefusesSlices reports whether a pattern is NoSlicePattern, or a result of ModelPattern.
func RefusesSlices(pattern string) bool {
	return pattern == NoSlicePattern || strings.HasSuffix(pattern, wholeCard)
}

// ModelOf is the inverse of ModelPattern and of OlderModelPattern.
func ModelOf(pattern string) string {
	model, isCurrent := strings.CutSuffix(pattern, wholeCard)
	if !isCurrent {
		model = strings.TrimSuffix(pattern, `\b`)
	}
	return strings.ReplaceAll(strings.TrimPrefix(model, modelStart), `\`, "")
}
