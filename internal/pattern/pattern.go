// Package pattern compiles the regular expressions in customers' jobs.
package pattern

import (
	"fmt"
	"regexp"
	"regexp/syntax"
)

const (
	bytesMax = 4096
	// stepsMax bounds memory, and the time for each byte that is matched. A repeat such as a{1000} counts in full.
	stepsMax = 10_000
)

// Compile is regexp.Compile, but refuses an expression that would be large.
func Compile(text string) (*regexp.Regexp, error) {
	if len(text) > bytesMax {
		return nil, fmt.Errorf("it has %d bytes, at most %d", len(text), bytesMax)
	}
	tree, err := syntax.Parse(text, syntax.Perl)
	if err != nil {
		return nil, err
	}
	if n := steps(tree); n > stepsMax {
		return nil, fmt.Errorf("its repeats make it %d steps long, at most %d", n, stepsMax)
	}
	return regexp.Compile(text)
}

// steps can't overflow: the parser refuses repeats within one another beyond 1,000 in all.
func steps(re *syntax.Regexp) int {
	n := 1
	if re.Op == syntax.OpLiteral {
		n = len(re.Rune)
	}
	for _, sub := range re.Sub {
		n += steps(sub)
	}
	if re.Op == syntax.OpRepeat {
		n *= max(re.Min, re.Max, 1)
	}
	return n
}
