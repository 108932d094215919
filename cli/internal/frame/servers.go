package frame

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/settlement/client"
)

// fallback has a command go to another server when the one at addr takes no connection. The
// others are those that earlier commands have learned. They are only cached, so a file that
// can't be read or written is no error.
func (in *Invocation) fallback(addr string) client.Option {
	path := filepath.Join(in.Deps.CacheDir, fmt.Sprintf("servers-%.8x.json", sha256.Sum256([]byte(addr))))
	f := client.Fallback{
		Learned: func(s client.Servers) { _ = cacheServers(path, s) },
		Used: func(url string) {
			in.usedServer.Store(&url)
			in.Hint("%s is unreachable; using %s of the same cluster", addr, url)
		},
	}
	if text, err := os.ReadFile(path); err == nil {
		_ = json.Unmarshal(text, &f.Known)
	}
	return client.WithFallback(f)
}

// cacheServers replaces the file in one step, since commands may run side by side.
func cacheServers(path string, s client.Servers) error {
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	text, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return atomicfile.Write(path, text, 0o600)
}
