// Package sshkey finds a person's Ed25519 SSH key, in ssh-agent or in a file.
package sshkey

import (
	"bytes"
	"crypto/ed25519"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/crypto/ssh"
	"golang.org/x/crypto/ssh/agent"

	"github.com/joulecloud/joule/settlement/order"
	"github.com/joulecloud/joule/settlement/textfile"
)

// ReadPublic reads a file with one public key, such as id_ed25519.pub.
func ReadPublic(path string) (ed25519.PublicKey, error) {
	text, err := textfile.Read(path)
	if err != nil {
		return nil, err
	}
	if bytes.Contains(text, []byte("PRIVATE KEY")) {
		return nil, fmt.Errorf("%s is a private key: give the file that ends in .pub", path)
	}
	key, _, _, rest, err := ssh.ParseAuthorizedKey([]byte(textfile.Trim(string(text))))
	if err != nil {
		return nil, fmt.Errorf(`%s: want a line "ssh-ed25519 AAAA…"`, path)
	}
	if _, _, _, _, err := ssh.ParseAuthorizedKey(rest); err == nil {
		return nil, fmt.Errorf("%s has several keys, want one", path)
	}
	return order.Ed25519(key)
}

// Find returns a signer for a public key. It looks in the agent at SSH_AUTH_SOCK, then in the
// file at path, which is ~/.ssh/id_ed25519 if empty. ask is called for a file's passphrase.
// Call release after signing.
func Find(public ed25519.PublicKey, path string, ask func(prompt string) (string, error)) (_ ssh.Signer, release func(), _ error) {
	if conn, err := net.Dial("unix", os.Getenv("SSH_AUTH_SOCK")); err == nil {
		release = func() { _ = conn.Close() }
		signers, _ := agent.NewClient(conn).Signers() // the file is tried next
		for _, s := range signers {
			if same(s.PublicKey(), public) {
				return s, release, nil
			}
		}
		release()
	}
	if path == "" {
		home, _ := os.UserHomeDir()
		path = filepath.Join(home, ".ssh", "id_ed25519")
	}
	signer, err := fromFile(public, strings.TrimSuffix(path, ".pub"), ask)
	if err != nil {
		return nil, nil, fmt.Errorf("the key %s isn't in ssh-agent, and %w", order.Fingerprint(public), err)
	}
	return signer, func() {}, nil
}

func fromFile(public ed25519.PublicKey, path string, ask func(string) (string, error)) (ssh.Signer, error) {
	text, err := textfile.Read(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, fmt.Errorf("there is no file %s", path)
	} else if err != nil {
		return nil, err
	}
	signer, err := ssh.ParsePrivateKey(text)
	if locked, ok := errors.AsType[*ssh.PassphraseMissingError](err); ok {
		if !same(locked.PublicKey, public) {
			return nil, fmt.Errorf("%s has another key", path)
		}
		var passphrase string
		if passphrase, err = ask("Passphrase for " + path + ": "); err != nil {
			return nil, fmt.Errorf("%s needs its passphrase: %w", path, err)
		}
		signer, err = ssh.ParsePrivateKeyWithPassphrase(text, []byte(passphrase))
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("%s can't be used: %w", path, err)
	case !same(signer.PublicKey(), public):
		return nil, fmt.Errorf("%s has another key", path)
	}
	return signer, nil
}

func same(key ssh.PublicKey, public ed25519.PublicKey) bool {
	return key != nil && ssh.FingerprintSHA256(key) == order.Fingerprint(public)
}
