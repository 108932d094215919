package daemon

import (
	"cmp"
	"encoding/json"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/joulecloud/joule/internal/atomicfile"
	"github.com/joulecloud/joule/settlement/client"
)

// serversFile keeps the learned servers for the next start, when the configured ones may be down.
type serversFile struct {
	Configured []string       `json:"configured"`
	Learned    client.Servers `json:"learned"`
}

// serversPath is in the directory that systemd gives the unit, or else beside the configuration. The
// underscore keeps the name apart from those of ACME's certificates.
func (c *Config) serversPath() string {
	stateDir, _, _ := strings.Cut(os.Getenv("STATE_DIRECTORY"), ":")
	name := strings.TrimSuffix(filepath.Base(c.path), ".hcl") + "_servers.json"
	return filepath.Join(cmp.Or(stateDir, filepath.Dir(c.path)), name)
}

func (c *Config) rememberServers(learned client.Servers) error {
	if c.path == "" {
		return nil
	}
	text, err := json.Marshal(serversFile{c.Servers, learned})
	if err != nil {
		return err
	}
	return atomicfile.Write(c.serversPath(), text, 0o600)
}

// rememberedServers returns nil if the configured servers have changed, since they may be another cluster's.
func (c *Config) rememberedServers(log *slog.Logger) client.Servers {
	text, err := os.ReadFile(c.serversPath())
	if c.path == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var f serversFile
	if err == nil {
		err = json.Unmarshal(text, &f)
	}
	if err != nil {
		log.Warn("the remembered servers can't be read, starting with the configured ones", "error", err)
		return nil
	}
	if !slices.Equal(f.Configured, c.Servers) {
		return nil
	}
	return f.Learned
}
