package daemon

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/joulecloud/joule/internal/atomicfile"
	joulev1 "github.com/joulecloud/joule/settlement/api/joule/v1"
	"github.com/joulecloud/joule/settlement/backup"
	"github.com/joulecloud/joule/settlement/provision"
)

// FirstGatewayConfig is the first_gateway block of server.hcl. `joule server restore` sets a gateway up by it if
// the backup has no gateway's own settings, and so does an invitation that names none.
type FirstGatewayConfig struct {
	Domain    string `hcl:"domain"`
	ACMEEmail string `hcl:"acme_email,optional"`
}

// restoredPrefix marks the files of a lost server in data_dir. The notary takes their keys over.
const restoredPrefix = "restored-"

// settings returns what backups keep of this server's settings; nil if it has no key to encrypt them with,
// or is no part of a real cluster.
func (c *Config) settings(membership func() *joulev1.Membership, gateways *gatewaySettings) backup.SettingsSource {
	if !c.backsUpSettings() {
		return nil
	}
	return serverSettings{c, membership, gateways}
}

func (c *Config) backsUpSettings() bool { return c.SecretsKeyFile != "" && c.path != "" && c.raftTLS() }

// changedAt returns when server.hcl was last written; zero if that is unknown, or no backup has the file.
func (c *Config) changedAt() time.Time {
	info, err := os.Stat(c.path)
	if err != nil || !c.backsUpSettings() {
		return time.Time{}
	}
	return info.ModTime().Truncate(time.Second) // as the times of backups are
}

type serverSettings struct {
	*Config
	membership func() *joulev1.Membership
	gateways   *gatewaySettings
}

// Save implements backup.SettingsSource.
func (s serverSettings) Save() ([]byte, error) {
	key, err := readSecret("secrets_key_file", s.SecretsKeyFile)
	if err != nil {
		return nil, err
	}
	config, err := provision.ReadConfig(s.path)
	if err != nil {
		return nil, err
	}
	packed, err := config.Pack()
	if err != nil {
		return nil, err
	}
	saved := provision.Settings{Config: packed.Config, Files: packed.Files, ReceiptKeys: map[string][]byte{}, Gateways: s.gateways.current()}
	for _, server := range s.membership().GetServers() {
		if server.Url != "" {
			saved.Servers = append(saved.Servers, server.Url)
		}
	}
	entries, err := os.ReadDir(s.DataDir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		if !hasReceiptKeys(entry.Name()) {
			continue
		}
		saved.ReceiptKeys[entry.Name()], err = os.ReadFile(filepath.Join(s.DataDir, entry.Name()))
		if err != nil {
			return nil, err
		}
	}
	return saved.Seal(key)
}

func hasReceiptKeys(name string) bool {
	matches, _ := filepath.Match("receipts*.json", name) // the pattern is valid
	return matches
}

// Restore implements backup.SettingsSource.
func (s serverSettings) Restore(sealed []byte) (note string, _ error) {
	key, err := readSecret("secrets_key_file", s.SecretsKeyFile)
	if err != nil {
		return "", err
	}
	saved, err := provision.OpenSettings(sealed, key)
	if errors.Is(err, provision.ErrWrongKey) {
		return "the backup's settings and the keys of old receipts weren't restored: " + err.Error(), nil
	}
	if err != nil {
		return "", err
	}
	for name, content := range saved.ReceiptKeys {
		if !hasReceiptKeys(name) {
			continue
		}
		if err := atomicfile.Write(filepath.Join(s.DataDir, restoredPrefix+name), content, 0o600); err != nil {
			return "", err
		}
	}
	then, err := saved.Parse()
	if err != nil {
		return "", err
	}
	now, err := provision.ReadConfig(s.path)
	if err != nil {
		return "", err
	}
	if keys := now.Differences(then); len(keys) > 0 {
		return "these keys of server.hcl were different when the backup was made: " + strings.Join(keys, ", "), nil
	}
	return "", nil
}
