package remote

import (
	"crypto/ed25519"
	"crypto/rand"
	"os"
	"path/filepath"

	"golang.org/x/crypto/ssh"

	"github.com/joulecloud/joule/internal/atomicfile"
)

// HostKey returns the key of the SSH server, which it keeps in dir if it can. The key proves nothing about the task, but
// an ssh that remembers hosts refuses one that changes.
func HostKey(dir string) (ssh.Signer, error) {
	file := filepath.Join(dir, "ssh-host-key")
	seed, _ := os.ReadFile(file) // missing the first time
	if dir == "" || len(seed) != ed25519.SeedSize {
		seed = make([]byte, ed25519.SeedSize)
		_, _ = rand.Read(seed) // never fails
		if dir != "" && os.MkdirAll(dir, 0o700) == nil {
			_ = atomicfile.Write(file, seed, 0o600)
		}
	}
	return ssh.NewSignerFromKey(ed25519.NewKeyFromSeed(seed))
}
