// Package attest signs and verifies gateways' attestations of which lease gave which answer. Servers
// and gateways share the key, so an attestation convinces the operator but no third party.
package attest

import (
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
)

// Key is the secret that the servers give their gateways.
type Key []byte

func (k Key) mac(statement []byte) []byte {
	h := hmac.New(sha256.New, k)
	h.Write(statement)
	return h.Sum(nil)
}

// Sign returns the text of an attestation: its MAC and its encoding, in base64.
func (k Key) Sign(a *joulev1.Attestation) (string, error) {
	statement, err := proto.Marshal(a)
	if err != nil {
		return "", err
	}
	return base64.RawURLEncoding.EncodeToString(append(k.mac(statement), statement...)), nil
}

var errForged = errors.New("attestation: no gateway of this cluster made it")

// Verify is the inverse of Sign.
func (k Key) Verify(text string) (*joulev1.Attestation, error) {
	signed, err := base64.RawURLEncoding.DecodeString(text)
	if err != nil || len(signed) < sha256.Size {
		return nil, errForged
	}
	mac, statement := signed[:sha256.Size], signed[sha256.Size:]
	if !hmac.Equal(mac, k.mac(statement)) {
		return nil, errForged
	}
	a := new(joulev1.Attestation)
	if err := proto.Unmarshal(statement, a); err != nil {
		return nil, fmt.Errorf("attestation: %w", err)
	}
	return a, nil
}

// Check verifies that a lease gave an answer, and that the bodies are those that the gateway saw.
// Its errors begin with the name of the field that is wrong.
func (k Key) Check(lease uint64, answer *joulev1.WrongAnswer) (*joulev1.CheckedAnswer, error) {
	a, err := k.Verify(answer.GetAttestation())
	if err != nil {
		return nil, err
	}
	if a.LeaseId != lease {
		return nil, fmt.Errorf("attestation: lease L%d gave this answer, not L%d", a.LeaseId, lease)
	}
	checked := &joulev1.CheckedAnswer{Attested: a, Request: answer.Request, Response: answer.Response, Expected: answer.Expected}
	if len(a.RequestSha256) == 0 {
		checked.Request = nil // nothing shows what the request was
	}
	if !matches(checked.Request, a.RequestSha256) {
		return nil, errors.New("request: the gateway attests another body")
	}
	if !matches(checked.Response, a.ResponseSha256) {
		return nil, errors.New("response: the gateway attests another body")
	}
	return checked, nil
}

// matches reports whether a body was left out or has the hash.
func matches(body, hash []byte) bool {
	sum := sha256.Sum256(body)
	return body == nil || bytes.Equal(sum[:], hash)
}
