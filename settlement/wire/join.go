package wire

import (
	"crypto/sha256"

	"github.com/joulecloud/joule/settlement/ledger"
)

// JoinSigningBytes is what a new host's key signs to use an invitation.
func JoinSigningBytes(secret, host string) []byte {
	return (&ledger.JoinHost{SecretHash: sha256.Sum256([]byte(secret)), Name: host}).SigningBytes()
}
