package access

import (
	"crypto/rand"
	"strings"
)

// The prefixes let a server refuse a secret that has ended. Without a tokens_file it would
// otherwise take the bearer for the local operator.
const (
	signInCodePrefix = tokenPrefix + "link-"
	webSecretPrefix  = tokenPrefix + "web-"
)

// NewSignInCode makes the code of a sign-in link. Servers keep the SHA-256 of the whole string.
func NewSignInCode() string { return signInCodePrefix + rand.Text() }

// NewWebSecret makes the secret of a web session. Servers keep the SHA-256 of the whole string.
func NewWebSecret() string { return webSecretPrefix + rand.Text() }

// IsSignInCode reports whether a secret has the form of a link's code.
func IsSignInCode(secret string) bool { return strings.HasPrefix(secret, signInCodePrefix) }

// IsWebSecret reports whether a secret has the form of a web session's.
func IsWebSecret(secret string) bool { return strings.HasPrefix(secret, webSecretPrefix) }
