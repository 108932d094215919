// Package secretname reads the names by which a job refers to its secrets.
package secretname

import (
	"fmt"
	"regexp"
	"strings"
)

var (
	namePattern     = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_-]{0,99}$`)
	variablePattern = regexp.MustCompile(`^[A-Za-z_][A-Za-z0-9_]*$`)
)

// Check checks a secret's name. The error leaves out what follows a "=", which may be its value.
func Check(name string) error {
	if namePattern.MatchString(name) {
		return nil
	}
	if before, _, ok := strings.Cut(name, "="); ok {
		name = before + "=…"
	}
	return fmt.Errorf("want 1 to 100 letters, digits, _ and -, got %.110q", name)
}

// IsVariable reports whether name suits an environment variable.
func IsVariable(name string) bool { return variablePattern.MatchString(name) }

// ParseUse reads an entry of a job's `secrets`: "NAME", or "VARIABLE=NAME".
func ParseUse(entry string) (variable, name string, _ error) {
	variable, name, renamed := strings.Cut(entry, "=")
	if !renamed {
		name = variable
	}
	if !IsVariable(variable) {
		return "", "", fmt.Errorf("want NAME or VARIABLE=NAME, where the variable has letters, digits and _, got %.110q", variable)
	}
	if Check(name) != nil {
		return "", "", fmt.Errorf("%.110s= must be followed by a secret's name, not by its value", variable)
	}
	return variable, name, nil
}
