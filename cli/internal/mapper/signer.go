package mapper

import (
	"bytes"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/hex"
	"net/http"
)

const (
	signatureHeader = "Joule-Signature"
	// picklePrefix begins a request that would run any code on a worker that reads it.
	picklePrefix = "pickle:"
)

// Signer proves to a Python function's workers that a pickle comes from the program that has started them. Its key never
// leaves this process. It uses RSA, because Python's standard library can verify that with one pow().
type Signer struct{ key *rsa.PrivateKey }

// NewSigner makes a key for one pool of workers.
func NewSigner() (*Signer, error) {
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	return &Signer{key}, err
}

// Public returns the key's modulus in hex. The exponent is 65537.
func (s *Signer) Public() string { return s.key.N.Text(16) }

// signPickle leaves other requests alone, since a signature takes about as long as a call.
func (s *Signer) signPickle(header http.Header, body []byte) error {
	if !bytes.HasPrefix(body, []byte(picklePrefix)) {
		return nil
	}
	digest := sha256.Sum256(body)
	signature, err := rsa.SignPKCS1v15(nil, s.key, crypto.SHA256, digest[:])
	header.Set(signatureHeader, hex.EncodeToString(signature))
	return err
}
