package frame

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/settlement/client"
)

// fallback has a command go to another server when the one at addr takes no connection. The
// others are those that earlier commands have learned. They are only cached, so a file that
// can't be read or written is no error.
func (in *Invocation) fallback(addr string) client.Option {
	return client.WithFallback(client.Fallback{
		Known:   in.cachedServers(addr),
		Learned: func(s client.Servers) { _ = cacheServers(in.serversPath(addr), s) },
		Used: func(url string) {
			in.usedServer.Store(&url)
			in.Hint("%s is unreachable; using %s of the same cluster", addr, url)
		},
	})
}

func (in *Invocation) serversPath(addr string) string {
	return filepath.Join(in.Deps.CacheDir, fmt.Sprintf("servers-%.8x.json", sha256.Sum256([]byte(addr))))
}

func (in *Invocation) cachedServers(addr string) (known client.Servers) {
	if text, err := os.ReadFile(in.serversPath(addr)); err == nil {
		_ = json.Unmarshal(text, &known)
	}
	return known
}

// StayWithServer has the next call dial anew, and go to the server that has answered so far.
func (in *Invocation) StayWithServer() error {
	in.Client = nil
	return in.CLI.Set("addr", in.serverURL())
}

// unreachableHint says what to do about a server that takes no connection.
func (in *Invocation) unreachableHint() string {
	addr := in.CLI.String("addr")
	others := slices.Sorted(maps.Values(in.cachedServers(addr)))
	switch {
	case addr != DefaultAddr && len(others) > 0:
		return "start that server, or name another of its cluster with --addr: " + strings.Join(others, ", ")
	case addr != DefaultAddr && in.Login != nil:
		return "check that the server runs (`systemctl status joule-server` on it), or name another with --addr"
	}
	return "start a server with `joule dev` or `joule server -config FILE`, or name another with --addr"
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
