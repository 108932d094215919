// Package secrets encrypts customers' secrets: at rest with a key that only the settlement servers
// have, and on the way to a task with a key that only its host has. It also reads how jobs name them.
package secrets

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/hpke"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
)

// Secret is what is encrypted at rest. The restriction is inside, so that the store can't lift it.
type Secret struct {
	Value         []byte   `json:"value"`
	OnlySuppliers []string `json:"only_suppliers,omitempty"`
	BucketKey     bool     `json:"bucket_key,omitempty"` // servers sign with it, and never hand it out
}

// Key encrypts secrets at rest, with AES-256-GCM.
type Key struct {
	aead cipher.AEAD
	text string
}

// NewKey derives a key from random text.
func NewKey(text string) (*Key, error) {
	const least = 26 // what crypto/rand.Text makes: 128 bits
	if len(text) < least {
		return nil, fmt.Errorf("want at least %d random characters, got %d", least, len(text))
	}
	key, err := hkdf.Key(sha256.New, []byte(text), nil, "joule secrets at rest v1", 32)
	if err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	aead, err := cipher.NewGCMWithRandomNonce(block)
	return &Key{aead, text}, err
}

// Derive returns a key for another purpose, from which this one can't be found.
func (k *Key) Derive(purpose string) []byte {
	key, _ := hkdf.Key(sha256.New, []byte(k.text), nil, purpose, 32) // it fails only for longer keys
	return key
}

// Seal encrypts a secret. The result opens only under the same namespace and name.
func (k *Key) Seal(namespace, name string, s Secret) string {
	plain, _ := json.Marshal(s) // plain fields can't fail
	return base64.StdEncoding.EncodeToString(k.aead.Seal(nil, nil, plain, []byte(namespace+"\x00"+name)))
}

// Open is the inverse of Seal.
func (k *Key) Open(namespace, name, sealed string) (s Secret, _ error) {
	b, err := base64.StdEncoding.DecodeString(sealed)
	if err == nil {
		b, err = k.aead.Open(nil, nil, b, []byte(namespace+"\x00"+name))
	}
	if err != nil || json.Unmarshal(b, &s) != nil {
		return s, fmt.Errorf("secret %q can't be decrypted: it was changed in Nomad, or this server has another secrets_key_file; remove it and set it anew", name)
	}
	return s, nil
}

// The way to a host is HPKE (RFC 9180) with X25519, HKDF-SHA256 and AES-256-GCM, over a JSON object
// of values by name.
var kem = hpke.DHKEM(ecdh.X25519())

func info(lease uint64) []byte { return fmt.Appendf(nil, "joule secrets v1 %d", lease) }

// Recipient is a host's key for one lease.
type Recipient struct {
	lease uint64
	key   hpke.PrivateKey
}

// NewRecipient makes a key, which is never stored.
func NewRecipient(lease uint64) (Recipient, error) {
	key, err := kem.GenerateKey()
	return Recipient{lease, key}, err
}

// PublicKey returns the key for SealFor.
func (r Recipient) PublicKey() []byte { return r.key.PublicKey().Bytes() }

// SealFor encrypts values for a Recipient.
func SealFor(publicKey []byte, lease uint64, values map[string]string) ([]byte, error) {
	key, err := kem.NewPublicKey(publicKey)
	if err != nil {
		return nil, err
	}
	plain, _ := json.Marshal(values) // strings can't fail
	return hpke.Seal(key, hpke.HKDFSHA256(), hpke.AES256GCM(), info(lease), plain)
}

// Open is the inverse of SealFor.
func (r Recipient) Open(sealed []byte) (values map[string]string, _ error) {
	plain, err := hpke.Open(r.key, hpke.HKDFSHA256(), hpke.AES256GCM(), info(r.lease), sealed)
	if err != nil || json.Unmarshal(plain, &values) != nil {
		return nil, errors.New("the server's answer can't be decrypted")
	}
	return values, nil
}
