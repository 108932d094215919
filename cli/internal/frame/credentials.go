package frame

import (
	"crypto/rand"
	"encoding/hex"
	"strings"
	"time"

	"github.com/joulecloud/joule/cli/sshkey"
	"github.com/joulecloud/joule/internal/durations"
	"github.com/joulecloud/joule/settlement/access"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/textfile"
	"github.com/joulecloud/joule/settlement/tlsca"
)

// Credentials reads the flags, and makes a token unless --keep-token is given.
func (in *Invocation) Credentials() (c *joulev1.Credentials, secret string, err error) {
	c = &joulev1.Credentials{}
	if c.ExpiresUnixMs, err = in.Expiry(); err != nil {
		return nil, "", err
	}
	if in.CLI.IsSet("public-key") {
		if c.PublicKey, err = sshkey.ReadPublic(in.CLI.String("public-key")); err != nil {
			return nil, "", Invalidf("`ssh-keygen -t ed25519` makes a key", "--public-key: %v", err)
		}
	}
	if in.CLI.Bool("keep-token") {
		return c, "", nil
	}
	secret, entry, err := in.Deps.NewToken("new", access.Operator, "") // only the secret and its hash are used
	if err == nil {
		c.TokenSha256, err = hex.DecodeString(entry.SHA256)
	}
	return c, secret, err
}

// Expiry reads --expires as Unix milliseconds; 0 if it isn't set.
func (in *Invocation) Expiry() (int64, error) {
	if !in.CLI.IsSet("expires") {
		return 0, nil
	}
	text, now := in.CLI.String("expires"), time.Now()
	_, at, _ := in.TimeFlag("expires")
	if d, err := durations.Parse(text); err == nil {
		at = now.Add(d).UnixMilli()
	}
	if at <= now.UnixMilli() {
		return 0, Invalidf("", "--expires: must be in the future: a date such as %s, a timestamp, or a duration such as 90d (got %q)", now.AddDate(0, 3, 0).Format(time.DateOnly), Short(text))
	}
	return at, nil
}

// keyBytes is the length of a fresh idempotency key, before hex.
const keyBytes = 16

// RandomKey returns a new idempotency key.
func RandomKey() string {
	var b [keyBytes]byte
	rand.Read(b[:]) // never fails: crypto/rand ends the process instead
	return hex.EncodeToString(b[:])
}

// TrustedPEM returns the certificates of --ca-file, to pass them on; "" without that flag.
func (in *Invocation) TrustedPEM() (string, error) {
	if path := in.CLI.String("ca-file"); path != "" {
		return tlsca.ReadPEM("--ca-file", path)
	}
	return "", nil
}

// PastedToken reads a token from the arguments, among which a shell spreads a wrapped one, or from @FILE.
func PastedToken[T any](in *Invocation, parse func(string) (T, error)) (token T, err error) {
	text, name := strings.Join(in.Args, " "), strings.Trim(in.Leaf.Args[0], "[]")
	if path, ok := strings.CutPrefix(text, "@"); ok {
		content, err := textfile.Read(path)
		if err != nil {
			return token, Invalidf("", "%s: %v", name, err)
		}
		text = string(content)
	}
	if token, err = parse(text); err != nil {
		return token, Invalidf("if it has several lines, put it in quotes, or save it and give @FILE", "%s: %v", name, err)
	}
	return token, nil
}
