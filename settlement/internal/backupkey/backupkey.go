// Package backupkey derives the keys that encrypt the secret parts of a backup from the recovery key.
package backupkey

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
)

// Cipher returns AES-256-GCM with random nonces, under the key for one purpose.
func Cipher(recoveryKey, purpose string) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, []byte(recoveryKey), nil, purpose, 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}
