package notary

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"golang.org/x/mod/sumdb/note"

	"github.com/joulecloud/joule/internal/atomicfile"
)

// loadKey reads this server's signing key, which it makes at the first start. The key is in no backup.
func loadKey(dir string) (ed25519.PrivateKey, error) {
	path := filepath.Join(dir, keyFile)
	key, err := ReadKey(path)
	if errors.Is(err, os.ErrNotExist) {
		return createKey(path)
	}
	if errors.Is(err, errNoKey) {
		return nil, fmt.Errorf("%w: remove it, and this server makes a new one", err)
	}
	return key, err
}

var errNoKey = errors.New("holds no Ed25519 key")

// ReadKey reads a private key in PEM, as `openssl genpkey -algorithm ed25519` writes it.
func ReadKey(path string) (ed25519.PrivateKey, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}
	if block, _ := pem.Decode(text); block != nil {
		parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
		if key, ok := parsed.(ed25519.PrivateKey); ok {
			return key, nil
		}
	}
	return nil, fmt.Errorf("%s %w", path, errNoKey)
}

func createKey(path string) (ed25519.PrivateKey, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return key, atomicfile.Write(path, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600)
}

// serverKey is a server's public key.
type serverKey struct {
	Name string            `json:"name"`
	Key  ed25519.PublicKey `json:"key"`
}

// verifierKey names the key after a log, as witnesses expect.
func (k serverKey) verifierKey(origin string) string {
	text, _ := note.NewEd25519VerifierKey(origin, k.Key) // the key's length was checked
	return text
}

func (k serverKey) verifier(origin string) (note.Verifier, error) {
	return note.NewVerifier(k.verifierKey(origin))
}

func (n *Notary) ownKey() serverKey {
	return serverKey{Name: n.cfg.Name, Key: n.key.Public().(ed25519.PublicKey)}
}

// signer is a note.Signer.
type signer struct {
	note.Verifier
	key ed25519.PrivateKey
}

func (s signer) Sign(text []byte) ([]byte, error) { return ed25519.Sign(s.key, text), nil }

// sign returns a note with a key's signature.
func sign(key ed25519.PrivateKey, origin, text string) ([]byte, error) {
	verifier, err := serverKey{Key: key.Public().(ed25519.PublicKey)}.verifier(origin)
	if err != nil {
		return nil, err
	}
	return note.Sign(&note.Note{Text: text}, signer{verifier, key})
}

// loadPeerKeys returns the keys that the servers had last, by their ids, so that one which is down stays in the policy.
func loadPeerKeys(dir string) map[string]serverKey {
	var stored map[string]serverKey
	text, _ := os.ReadFile(filepath.Join(dir, peersFile))
	_ = json.Unmarshal(text, &stored) // without the file, each key is known once its server answers
	keys := map[string]serverKey{}
	for id, k := range stored {
		if len(k.Key) == ed25519.PublicKeySize {
			keys[id] = k
		}
	}
	return keys
}

func savePeerKeys(dir string, keys map[string]serverKey) error {
	text, err := json.Marshal(keys)
	if err != nil {
		return err
	}
	return atomicfile.Write(filepath.Join(dir, peersFile), text, 0o600)
}
