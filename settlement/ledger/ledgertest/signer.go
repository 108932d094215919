package ledgertest

import (
	"crypto/ed25519"
	"crypto/sha256"

	"github.com/joulecloud/joule/settlement/ledger"
)

// Token returns the bearer token of a person in tests.
func Token(name string) string { return "joule-token-of-" + name }

// Key returns the signing key of a person in tests.
func Key(name string) ed25519.PrivateKey {
	seed := sha256.Sum256([]byte(name))
	return ed25519.NewKeyFromSeed(seed[:])
}

// Grant returns the command that adds a person with Token and Key.
func Grant(name string, role ledger.Role, subject string) *ledger.GrantAccess {
	return &ledger.GrantAccess{Name: name, Role: role, Subject: subject,
		Credentials: ledger.Credentials{TokenHash: sha256.Sum256([]byte(Token(name))), PublicKey: [32]byte(Key(name).Public().(ed25519.PublicKey))}}
}

// Signed returns an operator's order, signed with Key(by).
func Signed(cluster ledger.ClusterID, at ledger.Time, key, by string, cmd ledger.Command) *ledger.Order {
	o := &ledger.Order{By: by, Role: ledger.RoleOperator, Command: cmd,
		Signature: ledger.Signature{Cluster: cluster, At: at, PublicKey: Grant(by, 0, "").PublicKey}}
	o.Signature.Bytes = [64]byte(ed25519.Sign(Key(by), ledger.SSHSigData(o.Message(key))))
	return o
}
