package secrets

import "github.com/joulecloud/joule/internal/secretname"

// Limits.
const (
	ValueBytesMax = 16 << 10
	CountMax      = 500 // of one customer
)

// CheckName checks a secret's name. The error leaves out what follows a "=", which may be its value.
func CheckName(name string) error { return secretname.Check(name) }

// IsVariable reports whether name suits an environment variable.
func IsVariable(name string) bool { return secretname.IsVariable(name) }

// ParseUse reads an entry of a job's `secrets`: "NAME", or "VARIABLE=NAME".
func ParseUse(entry string) (variable, name string, _ error) { return secretname.ParseUse(entry) }
